"""What grows with pushes, repositories and refs: the four curves of ``docs/growth.md``. One file measures each curve."""
