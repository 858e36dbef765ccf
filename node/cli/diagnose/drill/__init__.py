"""Breaks a running cluster under load, and checks that no acknowledged push is lost."""
