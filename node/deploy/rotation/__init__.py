"""Finds the copies of the shared keys, and how far their rotation has come."""
