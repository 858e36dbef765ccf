"""A mock of what an import asks GitHub about people and pull requests."""
