"""Builders for raw git objects, packs, registers and changes, and helpers that run real git for
comparison."""

import os
import struct
import subprocess
import zlib
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from hashlib import sha1
from itertools import count
from pathlib import Path

from node.protocol.messages import INLINE_PACK_BYTES_MAX, TINY_PACK_BYTES_MAX
from node.protocol.model.change import Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.storage.git.receive.quarantine import ReceivedObjects
from node.storage.git.store import DiskObjects

NAME = RepositoryName("alice", "project")
MAIN = RefName("refs/heads/main")
VOTERS = VoterSet.of([NodeId("node-1")])
WHO = b"A <a@example.org> 1700000000 +0000"

MEDIUM_BYTES = TINY_PACK_BYTES_MAX + 36_000
"""The size of an incompressible file that fits in a ``Prepare``."""
LARGE_BYTES = INLINE_PACK_BYTES_MAX + 10_000
"""The size of an incompressible file that does not fit in a ``Prepare``."""

_numbers = count(1)

COMMIT = 1
TREE = 2
BLOB = 3
TAG = 4
_KINDS = {COMMIT: b"commit", TREE: b"tree", BLOB: b"blob", TAG: b"tag"}

GIT_ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "HOME": "/nonexistent",
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_COUNT": "3",
    "GIT_CONFIG_KEY_0": "user.name",
    "GIT_CONFIG_VALUE_0": "test",
    "GIT_CONFIG_KEY_1": "user.email",
    "GIT_CONFIG_VALUE_1": "test@example.org",
    "GIT_CONFIG_KEY_2": "protocol.file.allow",
    "GIT_CONFIG_VALUE_2": "always",
}


class Thing:
    """A git object: its type, content and name."""

    def __init__(self, kind: int, content: bytes) -> None:
        self.kind = kind
        self.content = content
        self.oid = Oid(sha1(_KINDS[kind] + b" %d\0" % len(content) + content).hexdigest())

    @property
    def raw(self) -> bytes:
        return bytes.fromhex(self.oid)


def blob(content: bytes = b"hello\n") -> Thing:
    return Thing(BLOB, content)


def tree(*entries: tuple[bytes, bytes, Thing]) -> Thing:
    """Builds a tree from (mode, name, object) entries."""
    return Thing(
        TREE, b"".join(mode + b" " + name + b"\0" + thing.raw for mode, name, thing in entries)
    )


def commit(root: Thing, *parents: Thing, who: bytes = WHO, message: bytes = b"x\n") -> Thing:
    lines = [
        b"tree " + root.oid.encode(),
        *(b"parent " + parent.oid.encode() for parent in parents),
    ]
    return Thing(COMMIT, b"\n".join([*lines, b"author " + who, b"committer " + who, b"", message]))


def tag(target: Thing, name: bytes = b"v1") -> Thing:
    kind = _KINDS[target.kind]
    return Thing(
        TAG,
        b"object %s\ntype %s\ntag %s\ntagger %s\n\nx\n" % (target.oid.encode(), kind, name, WHO),
    )


def history(
    length: int = 1, content: bytes = b"hello\n", parent: Thing | None = None
) -> list[Thing]:
    """Returns a blob, a tree and a commit for each of ``length`` commits.
    The last object is the tip."""
    things: list[Thing] = []
    for number in range(length):
        file = blob(content + b"%d" % number)
        root = tree((b"100644", b"file", file))
        tip = commit(root, *([parent] if parent else []))
        things += [file, root, tip]
        parent = tip
    return things


def entry_header(kind: int, size: int) -> bytes:
    out = bytearray()
    byte = kind << 4 | size & 15
    size = size >> 4
    while size:
        out.append(byte | 128)
        byte = size & 127
        size = size >> 7
    return bytes([*out, byte])


def pack_of(*things: Thing, extra: Sequence[bytes] = (), level: int = -1) -> bytes:
    """Builds a pack without deltas.
    ``extra`` are raw entries to append, and ``level`` is the zlib compression level."""
    body = b"PACK" + struct.pack(">LL", 2, len(things) + len(extra))
    for thing in things:
        body += entry_header(thing.kind, len(thing.content)) + zlib.compress(thing.content, level)
    return seal(body + b"".join(extra))


def seal(body: bytes) -> bytes:
    return body + sha1(body).digest()


def varint(number: int) -> bytes:
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    return bytes([*out, number])


def ref_delta(base: Thing, delta: bytes) -> bytes:
    return entry_header(7, len(delta)) + base.raw + zlib.compress(delta)


async def chunked(content: bytes, size: int = 8192) -> AsyncIterator[bytes]:
    for at in range(0, len(content), size):
        yield content[at : at + size]


def register(name: RepositoryName = NAME) -> Register:
    return Register(name.key, VOTERS)


def request(
    txn: str,
    updates: Iterable[RefUpdate] = (),
    packs: Iterable[PackRef] = (),
    head: RefName | None = None,
) -> Request:
    return Request(TxnId(txn), "anonymous", NodeId("node-1"), 0, tuple(updates), head, tuple(packs))


def creation(before: Register, name: RepositoryName = NAME, head: RefName = MAIN) -> Change:
    return Change(
        before.repository,
        before.position,
        ChangeKind.CREATE,
        (request("create", head=head),),
        str(name),
        VOTERS,
    )


def deletion(before: Register) -> Change:
    return Change(before.repository, before.position, ChangeKind.DELETE, (request("delete"),))


def change_of(
    before: Register, *updates: RefUpdate, packs: Iterable[PackRef] = (), txn: str = "push"
) -> Change:
    return Change(
        before.repository, before.position, ChangeKind.UPDATE, (request(txn, updates, packs),)
    )


def moved(
    before: Register,
    refs: Mapping[str, Oid | None],
    packs: Iterable[PackRef] = (),
    txn: str = "push",
) -> Change:
    """Returns a change that moves ``refs`` from their current values to the given values."""
    updates = []
    for ref, new in refs.items():
        old = before.refs.get(RefName(ref))
        updates.append(RefUpdate(RefName(ref), old.oid if old else ZERO_OID, new or ZERO_OID))
    return change_of(before, *updates, packs=packs, txn=txn)


async def created(objects: DiskObjects, name: RepositoryName = NAME) -> Register:
    before = register(name)
    change = creation(before, name)
    after = before.applied(change)
    await objects.apply((change,), after, ())
    return after


async def receive(
    objects: DiskObjects, pack: bytes, txn: str = "", shallow: Sequence[Oid] = ()
) -> ReceivedObjects:
    txn = txn or f"push-{next(_numbers)}"
    small = len(pack) <= TINY_PACK_BYTES_MAX
    return await objects.receive(
        NAME, TxnId(txn), pack if small else b"", None if small else chunked(pack), shallow
    )


async def pushed(
    objects: DiskObjects, before: Register, pack: bytes, refs: Mapping[str, Oid | None], txn: str
) -> Register:
    """Performs a push without a quorum: receives, examines and promotes the pack, then applies the
    change."""
    async with await receive(objects, pack, txn) as received:
        change = moved(before, refs, txn=txn)
        updates, refused = await received.examine(change.requests[0].updates)
        assert not refused
        await received.promote()
        change = change_of(before, *updates, packs=received.packs, txn=txn)
        after = before.applied(change)
        await objects.apply((change,), after, received.inline)
    return after


def git(*args: str | Path, stdin: bytes = b"", check: bool = True) -> str:
    done = subprocess.run(
        ["git", *map(str, args)],
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=GIT_ENVIRONMENT,
        check=False,
    )
    output = done.stdout.decode("utf-8", "replace")
    assert done.returncode == 0 or not check, output
    return output


def refs_by_git(folder: Path) -> dict[str, str]:
    lines = git("-C", folder, "for-each-ref", "--format=%(refname) %(objectname)").splitlines()
    return dict(line.split(" ") for line in lines)


def refs_of(value: Register) -> dict[str, str]:
    return {ref: target.oid for ref, target in value.refs.items()}


def left_in_quarantine(objects: DiskObjects) -> list[str]:
    """Lists the quarantine folders of pushes. Ignores the folders of idle, prestarted processes."""
    folder = objects.path(str(NAME)).parent.parent / ".quarantine"
    return [path.name for path in folder.iterdir() if not path.name.startswith(".warm-")]


async def filled(objects: DiskObjects) -> Register:
    """Creates a repository in which loose refs override packed refs."""
    things = history(3)
    annotated = tag(things[-1])
    value = await pushed(
        objects,
        await created(objects),
        pack_of(*things, annotated),
        {MAIN: things[-1].oid},
        "first",
    )
    commits = [thing.oid for thing in things if thing.kind == 1]
    many = moved(
        value, {f"refs/heads/b{number:02}": commits[0] for number in range(20)}, txn="many"
    )
    after = value.applied(many)
    await objects.apply((many,), after, ())
    few = moved(after, {"refs/heads/b03": commits[1], "refs/heads/new": commits[1]}, txn="few")
    last = after.applied(few)
    await objects.apply((few,), last, ())
    await objects.sync(last.name)
    return last
