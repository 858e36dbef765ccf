"""Renders repository content as HTML."""
