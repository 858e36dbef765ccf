"""Watches this node's disk, network and machine, and decides whether it is fit to serve."""
