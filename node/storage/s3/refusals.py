"""Says what an error from a bucket means, and whether a retry can help."""

import re
from dataclasses import dataclass

from node.common.ports.errors import BucketFailed, BucketRefused, BucketUnavailable, DeliveryFailed
from node.common.text.printable import printable

MESSAGE_LENGTH_MAX = 400
TRANSIENT_STATUSES = (408, 429, 500, 502, 503, 504)

_TRANSIENT_CODES = ("RequestTimeout", "ConditionalRequestConflict", "OperationAborted", "SlowDown")
_LATE_REFUSALS = {
    "EntityTooSmall": 400,
    "InvalidPart": 400,
    "AccessDenied": 403,
    "NoSuchUpload": 404,
    "ConditionalRequestConflict": 409,
    "PreconditionFailed": 412,
}
"""The real statuses of errors that follow a status of 200. Any other such error counts as 500."""
_PERMISSIONS = {
    "ListObjectsV2": "ListBucket",
    "HeadObject": "GetObject",
    "CreateMultipartUpload": "PutObject",
    "UploadPart": "PutObject",
    "CompleteMultipartUpload": "PutObject",
}
"""Other operations need the permission of their own name."""
_ADVICE = {
    "InvalidObjectState": (
        "the object is archived: restore it with the store's own tools, and remove the lifecycle "
        "rule that archives objects"
    ),
    "NotImplemented": "the server lacks a feature, such as conditional writes",
    "RequestTimeTooSkewed": "this machine's clock is wrong",
    "SignatureDoesNotMatch": "the secret key does not belong to the access key",
}


@dataclass(frozen=True, slots=True)
class Refusal:
    operation: str
    status: int
    code: str
    message: str
    advice: str
    """What the client knows about the cause."""

    def brief(self) -> BucketFailed:
        """For a node's clients. The server's message is left out, because it may name accounts."""
        return self._error("")

    def detailed(self, key: str) -> BucketFailed:
        """For an operator."""
        details = f" for {key}" if key else ""
        if self.message:
            details += f' ("{self.message[:MESSAGE_LENGTH_MAX]}")'
        return self._error(details)

    def _error(self, details: str) -> BucketFailed:
        said = f"the bucket answers {self.status} {self.code[:64]}"
        if self.code == "AccessDenied":
            said += f" to {self._permission()}"
        said = printable(said + details)
        status = _LATE_REFUSALS.get(self.code, 500) if self.status == 200 else self.status
        is_transient = status in TRANSIENT_STATUSES or self.code in _TRANSIENT_CODES
        # After a conflict, the upload must begin again with its first part.
        is_upload_lost = status == 409 and self.operation == "CompleteMultipartUpload"
        if is_transient and not is_upload_lost:
            return DeliveryFailed(said) if status == 500 else BucketUnavailable(said)
        advice = self.advice or _ADVICE.get(self.code)
        return BucketRefused(f"{said}: {advice}" if advice else said, status, self.code)

    def _permission(self) -> str:
        named = re.search(r"\b(kms|s3):[A-Z][A-Za-z]{1,64}", self.message)
        return named[0] if named else f"s3:{_PERMISSIONS.get(self.operation, self.operation)}"
