"""Stages, indexes, repacks and removes pack files."""
