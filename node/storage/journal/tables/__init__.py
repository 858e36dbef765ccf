"""The journal's tables, and the format of their rows."""
