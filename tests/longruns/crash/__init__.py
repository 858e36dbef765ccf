"""Crashes a node at every write to its disk, and cuts its power.

A seccomp supervisor intercepts every system call that modifies a file, in one order across all
threads. At each, it injects SIGKILL, an I/O error, a full disk or a replaced data directory. A
failed fsync also discards the unsynced pages. After a restart, all promises must hold, nothing
partial may be visible, and the operation must succeed when it is repeated. The power cuts discard
all unsynced data of an ext4 image.
"""
