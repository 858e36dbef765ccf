"""Turns this machine into a node that runs as a service."""
