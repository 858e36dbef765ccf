"""Compares routine work on a young and on an old cluster that have the same live data."""
