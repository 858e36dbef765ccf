"""Measures how much of a node's work falls on its event loop, and compares it with Gitea."""
