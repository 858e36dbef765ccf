"""Checks the search against git grep, and times it beside Gitea and ripgrep."""
