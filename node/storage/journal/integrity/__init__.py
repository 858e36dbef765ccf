"""Detects and repairs damage to the journal while the node runs."""
