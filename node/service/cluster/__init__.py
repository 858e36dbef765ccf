"""Manages nodes, reports their status, and answers peers."""
