"""Forwards requests for repositories that this node does not store to a node that does."""
