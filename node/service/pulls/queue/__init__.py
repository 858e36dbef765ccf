"""Automatic merges and the merge queue. ``node/records/pulls/queue.py`` decides each step."""
