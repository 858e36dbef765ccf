"""Checks, migrates or replaces the journal when a node opens it."""
