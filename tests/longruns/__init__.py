"""Checks that run for minutes or hours.
The pytest tests in this package run shortened versions of them."""
