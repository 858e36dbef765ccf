"""What grows with pushes, repositories and refs: the four curves of ``docs/performance.md``. One file measures each curve."""
