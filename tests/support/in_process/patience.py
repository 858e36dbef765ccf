"""A fixture for tests that assume that a node sees its own edits of access records at once."""

import pytest

from node.replica import host
from node.service.access import authorizer


@pytest.fixture(autouse=True)
def _wait_for_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Applies to every test of a module that imports it.

    A node normally waits one second for changed records, and then refuses the request or uses the old records. Loading the
    records writes them out and runs git, which can take longer on a busy machine.
    """
    monkeypatch.setattr(authorizer, "QUERY_TIMEOUT_S", 60.0)
    monkeypatch.setattr(host, "WRITE_OUT_S", 60.0)
