"""Serves the requests of clients and other nodes."""
