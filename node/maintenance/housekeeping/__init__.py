"""Keeps repositories small and fast: repacks, garbage collection, bitmaps, and compression of
history."""
