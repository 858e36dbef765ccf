"""Copies packs and large files between nodes."""
