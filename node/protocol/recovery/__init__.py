"""How a node catches up, rejoins after losing its disk, and distinguishes its own cluster from
others."""
