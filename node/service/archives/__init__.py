"""Moves old access records to archives, and repairs those archives."""
