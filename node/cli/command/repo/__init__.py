"""Commands for repositories."""
