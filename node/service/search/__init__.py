"""Searches the code of all repositories, and keeps this node's index current."""
