"""Commands that verify, repair and recover data."""
