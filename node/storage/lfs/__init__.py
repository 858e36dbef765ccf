"""Stores the contents of large files, either on this node's disk or in a bucket."""
