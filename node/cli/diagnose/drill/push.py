"""A minimal push client: builds a commit of one file, sends its pack by smart HTTP, and interprets
the answer.

It does not use ``git push``: the drill must tell exactly whether a push was acknowledged, refused
or unknown, and needs its transaction id. A process per push would also measure the machine instead
of the cluster. Stock git checks the result at the end of a drill (``proof.py``).
"""

import time
from collections import defaultdict
from dataclasses import dataclass
from enum import Enum
from io import BytesIO

from dulwich.object_format import DEFAULT_OBJECT_FORMAT
from dulwich.objects import Blob, Commit, Tree
from dulwich.pack import write_pack_objects

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.client.errors import Exit
from node.cli.client.rest import Connection, NodeSilent, authorization
from node.cli.client.sending.push_report import (
    FATAL,
    REMARKS,
    PushFailed,
    read_report,
    transaction_in,
)

ZERO = "0" * 40
CAPABILITIES = "report-status side-band-64k object-format=sha1 agent=gitquorum-drill"
ANSWER_BYTES_MAX = 1024 * 1024
_WHO = b"gitquorum <drill@gitquorum.invalid>"


class Fate(Enum):
    """The outcome of a push from the client's point of view, after the answer has arrived or the
    request has failed."""

    ACKNOWLEDGED = "acknowledged"
    """From now on, the push must never be lost."""
    UNKNOWN = "unknown"
    """The node reported an unknown outcome, or the connection broke after the request was sent.
    The push may still appear."""
    REFUSED = "refused"
    """The push will certainly never appear."""
    UNREACHABLE = "unreachable"
    """No connection could be made, so nothing was sent."""


@dataclass(frozen=True, slots=True)
class Pushed:
    """One push. Times are from ``time.monotonic``."""

    node: str
    ref: str
    old: str
    new: str
    began_at: float
    ended_at: float
    fate: Fate
    txn: str = ""
    reason: str = ""

    @property
    def took_s(self) -> float:
        return self.ended_at - self.began_at


def commit(parent: str, text: str) -> tuple[str, bytes]:
    """Builds a commit with one file containing ``text``. For a root commit, ``parent`` is ``ZERO``.
    Returns its id and pack."""
    blob = Blob.from_string(text.encode())
    tree = Tree()
    tree.add(b"drill.txt", 0o100644, blob.id)
    made = Commit()
    made.tree = tree.id
    made.parents = [] if parent == ZERO else [parent.encode()]  # type: ignore[list-item]
    made.author = made.committer = _WHO
    made.author_time = made.commit_time = int(time.time())
    made.author_timezone = made.commit_timezone = 0
    made.message = text.encode()
    file = BytesIO()
    write_pack_objects(file, [made, tree, blob], DEFAULT_OBJECT_FORMAT, deltify=False)
    return made.id.decode(), file.getvalue()


class Client:
    """Pushes to one node over one connection, and reconnects when it breaks.
    It is not thread-safe."""

    def __init__(self, node: str, url: str, repository: str, timeout_s: float) -> None:
        self.node = node
        self._url = url
        self._path = f"/{repository}.git/git-receive-pack"
        self._connection = Connection(url, timeout_s)

    def push(self, ref: str, old: str, new: str, pack: bytes) -> Pushed:
        """Sends one push. Node and network errors are reported in the result rather than raised."""
        began_at = time.monotonic()
        fate, said = self._push(ref, old, new, pack)
        return Pushed(
            node=self.node,
            ref=ref,
            old=old,
            new=new,
            began_at=began_at,
            ended_at=time.monotonic(),
            fate=fate,
            txn=transaction_in(said),
            reason=said,
        )

    def close(self) -> None:
        self._connection.close()

    def _push(self, ref: str, old: str, new: str, pack: bytes) -> tuple[Fate, str]:
        command = f"{old} {new} {ref}\0{CAPABILITIES}".encode()
        headers = {
            "Content-Type": "application/x-git-receive-pack-request",
            "Accept": "application/x-git-receive-pack-result",
            **authorization(self._url),
        }
        try:
            with self._connection.request(
                "POST", self._path, headers, pkt(command) + FLUSH_PKT + pack
            ) as answer:
                body = answer.read(ANSWER_BYTES_MAX)
        except NodeSilent as error:
            if error.sent:
                return Fate.UNKNOWN, f"no answer: {error.__cause__}"
            return Fate.UNREACHABLE, str(error.__cause__)
        if answer.status != 200:
            # A node returns an error status only if it has submitted nothing. It reports an unknown
            # outcome with status 200.
            return Fate.REFUSED, f"HTTP {answer.status}: {body[:300].decode('utf-8', 'replace')}"
        return meaning(body)


def meaning(body: bytes) -> tuple[Fate, str]:
    """Interprets the side-band report-status for the one pushed ref.
    An incomplete report counts as no report."""
    bands = defaultdict[int, bytearray](bytearray)
    try:
        written = read_report(BytesIO(body).read, lambda band, said: bands[band].extend(said))
    except PushFailed as failed:
        return Fate.UNKNOWN if failed.code is Exit.UNKNOWN else Fate.REFUSED, failed.reason
    said = bands[REMARKS if written else FATAL].decode("utf-8", "replace").strip()
    return (
        (Fate.ACKNOWLEDGED, said) if written else (Fate.UNKNOWN, said or "the answer was cut short")
    )
