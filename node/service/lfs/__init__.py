"""Git LFS for clients: large files and locks."""
