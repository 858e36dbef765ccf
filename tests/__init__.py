"""All tests. ``docs/contributing.md`` explains what each folder is for."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The repository's root, so that tests that read its files can be moved freely."""
