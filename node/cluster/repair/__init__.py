"""Finds damaged or missing data, and restores it from this node or its peers."""
