"""``gitquorum backup`` and ``restore``: snapshots of all repositories in a folder, and the way back into a cluster."""
