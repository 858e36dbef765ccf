"""Reads the pull requests of a repository on Gitea."""
