"""Answers ``node.pulls.commits`` with git: merges, and the lines that comments belong to."""
