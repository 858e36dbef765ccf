"""Asks the nodes of a deployment how they are, and waits until they serve."""
