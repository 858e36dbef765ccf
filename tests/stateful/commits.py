"""The Git objects that the test's clients push, and the requests that push and fetch them.
No git process is needed."""

import hashlib
import io
import itertools
from dataclasses import dataclass
from functools import cached_property

from dulwich.object_format import SHA1
from dulwich.object_store import MemoryObjectStore
from dulwich.objects import Blob, ShaFile, Tree
from dulwich.pack import write_pack_objects
from dulwich.protocol import Protocol

from api.git.pkt import FLUSH_PKT, pkt
from node.protocol.model.ids import ZERO_OID

_PERSON = "a <a@example.org> 1700000000 +0000"
_COMMIT = 1
_TAG = 4


class _Immutable:
    def __deepcopy__(self, _):
        return self

    def __repr__(self):
        return self.oid[:10]


@dataclass(frozen=True, eq=False, repr=False)
class Commit(_Immutable):
    """A commit with one file.
    ``prefix`` chooses the first digits of its ID, since storage may group commits by them."""

    number: int
    parent: Commit | None
    content: bytes
    is_large: bool
    """Whether the content is a large file. The tree then has a pointer to it."""
    prefix: str

    @property
    def commit(self):
        return self

    @cached_property
    def oid(self):
        return self.objects[-1].id.decode()

    @property
    def subject(self):
        return self.objects[-1].message.decode().strip()

    @cached_property
    def sha256(self):
        return hashlib.sha256(self.content).hexdigest()

    @cached_property
    def history(self):
        return (*(self.parent.history if self.parent else ()), self)

    @cached_property
    def objects(self):
        pointer = (
            f"version https://git-lfs.github.com/spec/v1\noid sha256:{self.sha256}\n"
            f"size {len(self.content)}\n"
        )
        blob = Blob.from_string(pointer.encode() if self.is_large else self.content)
        tree = Tree()
        tree.add(b"file", 0o100644, blob.id)
        parent = f"parent {self.parent.oid}\n" if self.parent else ""
        start = f"tree {tree.id.decode()}\n{parent}author {_PERSON}\ncommitter {_PERSON}\n\n"
        texts = (f"{start}{self.number} {attempt}\n".encode() for attempt in itertools.count())
        text = next(each for each in texts if _oid(each).startswith(self.prefix))
        return blob, tree, ShaFile.from_raw_string(_COMMIT, text)


@dataclass(frozen=True, eq=False, repr=False)
class Tag(_Immutable):
    """An annotated tag."""

    name: str
    commit: Commit

    @cached_property
    def oid(self):
        return self.objects[0].id.decode()

    @cached_property
    def objects(self):
        text = (
            f"object {self.commit.oid}\ntype commit\ntag {self.name}\ntagger {_PERSON}\n\nA tag\n"
        )
        return (ShaFile.from_raw_string(_TAG, text.encode()),)


def push_request(ref, old, new, objects, more=b""):
    """Returns the body of a push that moves ``ref``. ``None`` stands for an absent ref.
    ``more`` has the lines of further commands."""
    body = io.BytesIO()
    body.write(
        pkt(
            (
                f"{old.oid if old else ZERO_OID} {new.oid if new else ZERO_OID} "
                f"{ref}\0report-status\n"
            ).encode()
        )
        + more
        + FLUSH_PKT
    )
    if new:
        write_pack_objects(body.write, list(objects), SHA1)
    return body.getvalue()


def fetch_request(targets):
    """Returns the body of a fetch in protocol version 2, which may ask for a commit that no ref
    points to."""
    wants = b"".join(pkt(f"want {each.oid}\n".encode()) for each in targets)
    return pkt(b"command=fetch\n") + b"0001" + wants + pkt(b"done\n") + FLUSH_PKT


def fetched_oids(answer):
    """Returns the IDs of the objects in the answer to a fetch.
    They are computed from the content."""
    lines = Protocol(io.BytesIO(answer).read, None).read_pkt_seq()
    store = MemoryObjectStore()
    store.add_thin_pack(
        io.BytesIO(b"".join(line[1:] for line in lines if line.startswith(b"\1"))).read, None
    )
    return set(store)


def _oid(commit):
    return hashlib.sha1(b"commit %d\0%b" % (len(commit), commit), usedforsecurity=False).hexdigest()
