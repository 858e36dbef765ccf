"""Reads and writes the contents of a backup folder, which is a directory or a bucket's prefix."""
