"""A table of all kinds of messages between nodes: each kind's class, wire name, size limit, and the
kinds that answer it.

The codec, the AMQP topology and the direct HTTP endpoint read the same table, so they all support
the same kinds. A kind's name carries its version: a node that does not know
``gitquorum.prepare.v2`` refuses it by name.
"""

from dataclasses import dataclass
from functools import cached_property

from node.protocol import messages as m
from node.protocol.queries import (
    FileQuery,
    FileReport,
    Latest,
    LatestPage,
    Locate,
    Locations,
    LockPage,
    LockQuery,
    PullQuery,
    PullReport,
    UseQuery,
    UseReport,
)

_KIB = 1024
_MIB = 1024 * 1024

OBJECTS_BYTES_MAX = 12 * _MIB
"""The size limit for messages that carry a change and its small packs.
RabbitMQ 4 refuses bodies above 16 MiB."""
PAGE_BYTES_MAX = 48 * _MIB
"""The size limit for a page of history, which never goes through the broker."""
HEADER_BYTES_MAX = 64 * _KIB
"""The maximum size of an envelope, excluding its messages."""
DECODED_BYTES_MAX = max(OBJECTS_BYTES_MAX, PAGE_BYTES_MAX) + HEADER_BYTES_MAX
"""The largest envelope of any kind, including replies. The codec refuses a larger one unread."""
REQUEST_BYTES_MAX = OBJECTS_BYTES_MAX + HEADER_BYTES_MAX
"""The largest body of a ``POST /replicate/{kind}``."""

REQUESTS = "mail"
REPLIES = "answers"
"""These constants replace ``Kind.word`` when an envelope contains several requests or several
replies."""
MANY = "gitquorum.mail.v1"
"""The AMQP property ``type`` of an envelope with several messages."""


@dataclass(frozen=True, eq=False)
class Kind:
    """One kind of message."""

    message: type[m.Message]
    word: str
    """The last part of ``/replicate/{word}``, and of a routing key."""
    bytes_max: int
    answers: tuple[str, ...] = ()
    """The possible reply kinds, each given by its ``word``.
    Empty for commits and for kinds that are themselves replies."""
    from_newest_epoch: bool = False
    """Whether the message must come from its sender's newest epoch (R4). This applies to reports of
    a repository's state. Heartbeats and rejoin messages are accepted from any epoch, because nodes
    use them to compare epochs."""

    @cached_property
    def name(self) -> str:
        """The kind's name in the envelope and in the AMQP property ``type``."""
        return f"gitquorum.{self.word}.v1"


TRANSPORT_REPLIES = (
    Kind(m.Promise, "promise", OBJECTS_BYTES_MAX, from_newest_epoch=True),
    Kind(m.Refused, "refused", 16 * _KIB, from_newest_epoch=True),
    Kind(m.Vote, "vote", 16 * _KIB, from_newest_epoch=True),
)
_ANY = tuple(kind.word for kind in TRANSPORT_REPLIES)

TRANSPORT_REQUESTS = (
    Kind(m.Claim, "claim", 16 * _KIB, _ANY, from_newest_epoch=True),
    Kind(m.Prepare, "prepare", OBJECTS_BYTES_MAX, _ANY, from_newest_epoch=True),
    Kind(m.Abort, "abort", 16 * _KIB, _ANY, from_newest_epoch=True),
    Kind(m.Commit, "commit", 256 * _KIB, from_newest_epoch=True),
)
DIRECT_REPLIES = (
    Kind(m.Staged, "staged", 64 * _KIB),
    Kind(m.KeepalivesSeen, "keepalives-seen", 16 * _KIB),
    Kind(m.Pong, "pong", 96 * _KIB),
    Kind(m.LinkReport, "link-report", 272 * _KIB),
    Kind(m.Status, "status", 16 * _KIB, from_newest_epoch=True),
    Kind(Locations, "locations", 4 * _MIB),
    Kind(LatestPage, "latest-page", 1 * _MIB),
    Kind(m.CopyState, "copy-state", 16 * _KIB, from_newest_epoch=True),
    Kind(m.Delegated, "delegated", PAGE_BYTES_MAX),
    Kind(m.HistoryPage, "history-page", PAGE_BYTES_MAX),
    Kind(m.SnapshotPage, "snapshot-page", PAGE_BYTES_MAX),
    Kind(m.SummaryPage, "summary-page", 4 * _MIB),
    Kind(m.TreePage, "tree-page", 4 * _MIB),
    Kind(m.TransactionReport, "transaction-report", 8 * _MIB),
    Kind(m.PushReport, "push-report", 16 * _KIB),
    Kind(m.Enrolment, "enrolment", 16 * _KIB),
    Kind(m.AcceptorPage, "acceptor-page", PAGE_BYTES_MAX),
    Kind(m.HookCursorPage, "hook-mark-page", 4 * _MIB),
    Kind(m.UploadPage, "upload-page", PAGE_BYTES_MAX),
    Kind(LockPage, "lock-page", 1 * _MIB),
    Kind(PullReport, "pull-report", 8 * _MIB),
    Kind(FileReport, "file-report", 256 * _KIB),
    Kind(UseReport, "use-report", 256 * _KIB),
)
DIRECT_REQUESTS = (
    Kind(m.Stage, "stage", 1 * _MIB, ("staged",)),
    Kind(m.StageFile, "stage-file", 16 * _KIB, ("staged",)),
    Kind(m.StoreFiles, "store-files", 2 * _MIB, ("staged",)),
    Kind(m.Keepalives, "keepalives", 1 * _MIB, ("keepalives-seen",)),
    Kind(m.Ping, "ping", 96 * _KIB, ("pong",)),
    Kind(m.LinkProbe, "link-probe", 272 * _KIB, ("link-report",)),
    Kind(m.Query, "query", 16 * _KIB, ("status",)),
    Kind(Locate, "locate", 256 * _KIB, ("locations",)),
    Kind(Latest, "latest", 16 * _KIB, ("latest-page",)),
    Kind(m.MakeCopy, "make-copy", 4 * _MIB, ("copy-state",)),
    Kind(m.CheckCopy, "check-copy", 4 * _MIB, ("copy-state",)),
    Kind(m.Delegate, "delegate", OBJECTS_BYTES_MAX, ("delegated",)),
    Kind(m.History, "history", 16 * _KIB, ("history-page",)),
    Kind(m.SnapshotWanted, "snapshot", 16 * _KIB, ("snapshot-page",)),
    Kind(m.Summaries, "summaries", 16 * _KIB, ("summary-page",)),
    Kind(m.TreeHashes, "tree-hashes", 16 * _KIB, ("tree-page",)),
    Kind(m.Transaction, "transaction", 16 * _KIB, ("transaction-report",)),
    Kind(m.PushQuery, "push-query", 16 * _KIB, ("push-report",)),
    Kind(m.Download, "download", 64 * _KIB),
    Kind(m.DownloadFile, "download-file", 16 * _KIB),
    Kind(m.Enrol, "enrol", 16 * _KIB, ("enrolment",)),
    Kind(m.AcceptorRecords, "acceptor-records", 512 * _KIB, ("acceptor-page",)),
    Kind(m.HookCursors, "hook-marks", 512 * _KIB, ("hook-mark-page",)),
    Kind(m.Uploads, "uploads", 16 * _KIB, ("upload-page",)),
    Kind(LockQuery, "lock-query", 64 * _KIB, ("lock-page",)),
    Kind(PullQuery, "pull-query", 256 * _KIB, ("pull-report",)),
    Kind(FileQuery, "file-query", 256 * _KIB, ("file-report",)),
    Kind(UseQuery, "use-query", 256 * _KIB, ("use-report",)),
)

KINDS = (*TRANSPORT_REQUESTS, *TRANSPORT_REPLIES, *DIRECT_REQUESTS, *DIRECT_REPLIES)
BY_WORD = {kind.word: kind for kind in KINDS}
BY_NAME = {kind.name: kind for kind in KINDS}
BY_MESSAGE: dict[type[m.Message], Kind] = {kind.message: kind for kind in KINDS}
