"""Reads a journal's history, and verifies the proof of each change."""
