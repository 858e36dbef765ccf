"""Decides whether this node may serve repositories (R4), and brings it back after a lost disk."""
