"""Builders of the values that tests need."""
