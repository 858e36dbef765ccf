"""Sends refs and their history from a local repository to a cluster. ``pieces.py`` leads."""
