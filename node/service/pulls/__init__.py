"""Reads and writes pull requests, which are stored in hidden refs."""
