"""Measures how costs grow with idle repositories and with refs.
The results are in ``docs/internals/performance.md``."""
