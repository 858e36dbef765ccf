"""Reads from a large repository, beside plain git and Gitea."""
