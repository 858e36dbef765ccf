"""Git LFS for clients: large files, locks, and the check of a push's pointers."""
