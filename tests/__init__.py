"""All tests. ``README.md`` explains what each folder is for."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The repository's root.
Tests locate files through this path, so moving a test does not break it."""
