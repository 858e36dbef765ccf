"""Forwards a request to a node that stores the repository, if this node has no copy of it."""
