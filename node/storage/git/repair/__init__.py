"""Compares repositories with the journal, and repairs or removes their files."""
