"""Decides whether this node may serve repositories (R4), and restores the node after the loss of
its disk."""
