"""The tests of every kind. ``docs/contributing.md`` tells what each folder is for."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The repository, wherever a test that reads its files moves."""
