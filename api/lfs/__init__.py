"""Git LFS over HTTP: large files and locks."""
