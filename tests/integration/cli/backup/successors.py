"""A cluster that has another ID than the one that was backed up."""

from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

from tests.support.fakes.journal import MemoryJournal
from tests.support.in_process.operated import operated


@contextmanager
def new_cluster(folder, name="new", **settings):
    """A cluster's ID follows from the name of its first journal."""
    journal = partial(MemoryJournal, journal=f"a-{name}-journal")
    with (
        patch("tests.support.in_process.runtime.MemoryJournal", journal),
        operated(folder / name, **settings) as new,
    ):
        yield new
