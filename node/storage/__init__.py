"""On-disk storage: the journal, and repositories in git's format.
Neither package imports the other."""
