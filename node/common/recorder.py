"""Marks the commits in which nodes store statuses, releases and pull requests."""

RECORDER = "gitquorum <>"
"""The author and committer of each such commit. Stored commits have it, so it never changes."""
