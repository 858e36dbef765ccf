"""Tests the resources reserved by a node's process at startup."""

import resource

import pytest

from api.server.limits import Limits
from node.common.platform.descriptors import connections_that_fit, needed_for, raise_file_limit
from node.service.read.shared_fetches import KEPT_MAX


def test_the_open_file_limit_is_high_enough_for_the_maximum_number_of_clients() -> None:
    """The limit allows for one spooled response per connection, in addition to the cached
    responses."""
    crowd = 2 * Limits().connections_max + KEPT_MAX
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, before[1]))
    try:
        raise_file_limit()
        assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > crowd
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.mark.parametrize(
    ("hard", "wanted", "expected"),
    [(128, 512, 32), (128, 8, 8), (1024, 512, 128), (8192, 512, 512), (10**6, 5000, 5000)],
)
def test_the_connections_fit_the_open_files_that_the_system_allows(
    monkeypatch: pytest.MonkeyPatch, hard: int, wanted: int, expected: int
) -> None:
    limits = [(min(hard, 1024), hard)]
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: limits.append(new))
    raise_file_limit(wanted)
    assert connections_that_fit(wanted) == expected
    assert limits[-1][0] >= min(hard, needed_for(wanted))
