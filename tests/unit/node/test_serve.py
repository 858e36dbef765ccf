"""What a node's process takes before it begins."""

import resource

from api.server.limits import Limits
from node.serve import take_descriptors
from node.service.shared_fetches import KEPT_MAX


def test_a_crowd_does_not_use_up_the_descriptors() -> None:
    """A full house, each client with an answer of its own in the spool, beside those that are kept."""
    crowd = 2 * Limits().connections_max + KEPT_MAX
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, before[1]))
    try:
        take_descriptors()
        assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > crowd
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
