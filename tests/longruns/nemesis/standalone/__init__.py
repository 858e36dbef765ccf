"""Smaller fault runs, each for one feature and with its own cluster."""
