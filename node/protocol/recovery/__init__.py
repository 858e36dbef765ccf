"""How a node catches up, rejoins after a lost disk, and tells its cluster from another."""
