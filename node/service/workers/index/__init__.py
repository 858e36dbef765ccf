"""This node's search index: one SQLite database, which one process writes and the workers read."""
