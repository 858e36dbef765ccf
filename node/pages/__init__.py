"""Renders repository content as HTML in worker processes, so that a malicious file cannot stop the node from voting."""
