"""Runs the command behind each claim of ``docs/internals/verification.md``, and writes that page's
tables."""
