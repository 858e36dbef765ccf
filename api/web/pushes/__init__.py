"""The pages that list a repository's pushes, and undo them."""
