"""Decides which nodes store a repository, and moves the repository to those nodes."""
