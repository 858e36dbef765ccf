"""Reads objects for clients and peers."""
