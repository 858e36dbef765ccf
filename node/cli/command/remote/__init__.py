"""Using a cluster from a machine that has none of its files, such as a laptop."""
