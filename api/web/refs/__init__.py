"""Creates and deletes branches and tags."""
