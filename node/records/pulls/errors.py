"""Why an operation on a pull request was refused. Nothing was written in any of these cases.
Invalid input raises ``EditRefused``, and a missing right ``AccessRefused``."""

from node.common.ports.errors import NodeError
from node.records.pulls.records import Receipt


class PullAbsent(NodeError):
    """There is no such request, review or comment."""


class NotMergeable(NodeError):
    """The pull request does not meet a requirement. The message says what to do."""


class HeadMoved(NodeError):
    """The pull request's branch is not at the commit that the caller has named."""


class AlreadyWritten(NodeError):
    """An earlier write with the caller's key has happened. Only a caller with a key gets this."""

    def __init__(self, receipt: Receipt) -> None:
        super().__init__(f"this was already written to #{receipt.number}")
        self.receipt = receipt
