"""Reads and builds Git objects for the REST API, and serializes them in GitHub's JSON format."""
