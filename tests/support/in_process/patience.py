"""A fixture that makes a node wait for edited access records, so that tests see each edit take effect immediately."""

import pytest

from node.replica import host


@pytest.fixture(autouse=True)
def _wait_for_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes nodes wait longer for access records to load. Applies to every test module that imports this fixture.

    A node normally waits one second, and then refuses the request or uses the old records. Loading can take longer than that
    on a busy machine, because it writes files and runs git.
    """
    monkeypatch.setattr(host, "WRITE_OUT_S", 60.0)
