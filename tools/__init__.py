"""Set-up scripts, and generators of files that are committed. None of it is installed."""
