"""Replaces the shared keys on all nodes, while the cluster runs."""
