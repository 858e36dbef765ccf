"""Measures how costs grow with idle repositories and with refs."""
