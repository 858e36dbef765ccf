"""Commit statuses and releases, which are stored in hidden refs."""
