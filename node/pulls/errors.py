"""Why an operation on a pull request was refused. Nothing was written in any of these cases.
Invalid input raises ``EditRefused``, and a missing right ``AccessRefused``."""

from node.ports.errors import NodeError


class PullAbsent(NodeError):
    """There is no such request, review or comment."""


class NotMergeable(NodeError):
    """The request does not meet a requirement. The message says what to do."""


class HeadMoved(NodeError):
    """The request's branch is not at the commit that the caller has named."""
