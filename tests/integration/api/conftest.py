"""Lets the tests in this folder share the processes that are slow to start."""

from collections.abc import Iterator
from unittest.mock import patch

import pytest

from tests.integration.api import kept_processes


@pytest.fixture(scope="session")
def _end_kept_processes() -> Iterator[None]:
    yield
    kept_processes.end_all()


@pytest.fixture(autouse=True)
def _use_kept_processes(_end_kept_processes: None) -> Iterator[None]:
    with (
        patch("tests.support.in_process.site.Workers", kept_processes.KeptWorkers),
        patch("tests.support.in_process.ssh_listener.new_pair", kept_processes.shared_host_keys),
        # On a busy machine, any page may be slow. Tests of streaming restore the delay.
        patch("api.web.streaming.DELAY_S", 600.0),
        patch("api.ssh.listener.ForkServer", kept_processes.KeptForkServer),
    ):
        yield
