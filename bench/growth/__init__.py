"""Measures how costs grow with pushes, repositories and refs. Each file measures one curve of ``docs/performance.md``."""
