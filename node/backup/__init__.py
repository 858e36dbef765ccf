"""``gitquorum backup`` and ``restore``: saves snapshots of all repositories to a folder, and restores them to a cluster."""
