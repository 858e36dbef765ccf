"""Manages nodes, reports their status, routes requests, and answers peers."""
