"""Answers ``node.records.pulls.commits`` with git: merges, and the lines that comments belong
to."""
