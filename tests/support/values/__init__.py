"""Builders for test values."""
