"""Tests compatibility with earlier releases: their data must still open, and their clients must
still work.

``releases/`` has a folder for each release, written by that release's own program (``record.py``).
Never edit those files to make a test pass. The tests use only the command, HTTP and files, so
moving or renaming a module does not affect them.
"""
