"""Writes: pushes and other changes, and the checks that they must pass."""
