"""Keeps repositories small and fast: repacks, garbage collection, indexes, and compression of
history."""
