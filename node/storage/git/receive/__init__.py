"""Receives a push, and validates its pack in quarantine."""
