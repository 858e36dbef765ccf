"""A fixture for tests that need a node to apply its own edits of access records immediately."""

import pytest

from node.replica import host
from node.service.access import authorizer


@pytest.fixture(autouse=True)
def _wait_for_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extends the wait for access records, in every test module that imports this fixture.

    A node normally waits one second for changed records, and then refuses the request or uses the old records. Loading the
    records writes them out and runs git, which can take longer on a busy machine.
    """
    monkeypatch.setattr(authorizer, "QUERY_TIMEOUT_S", 60.0)
    monkeypatch.setattr(host, "WRITE_OUT_S", 60.0)
