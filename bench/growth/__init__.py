"""Measures how costs grow with idle repositories and with refs. Each curve is one table of ``docs/performance.md``."""
