"""Tests the resources reserved by a node's process at startup."""

import resource

from api.server.limits import Limits
from node.serve import raise_file_limit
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
