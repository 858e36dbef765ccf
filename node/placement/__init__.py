"""Which nodes store a repository, and how it moves to them."""
