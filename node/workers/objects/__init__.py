"""Reads and builds Git objects for REST, and writes them as GitHub's JSON."""
