"""G4: accepts a *plain* pack without a git process. It never refuses one: whatever is not plain goes to git.

A plain pack is what a small push of text looks like, and git surely accepts it:

    commits    tree, parents, author, committer, perhaps a signature, and a message
    trees      sorted, with names in printable ASCII. A new entry is a file or a folder whose name means nothing to git
    files      text
    links      lead into the pack, or to what a recent pack of this repository has or links to

Text is UTF-8 without control characters. git looks for SHA-1 collisions while it hashes and this module cannot; no known way of
making one works within text (``docs/git.md`` has the limit of that). One pack in ``CHECK_EVERY`` goes to git too, and one
difference turns this module off.
"""

import re
from collections import OrderedDict
from collections.abc import Sequence
from typing import NamedTuple

import structlog

from node.protocol.ids import Digest, Oid
from node.protocol.messages import INLINE_PACK_BYTES_MAX, InlinePack
from node.storage.git.index_pack import Indexed
from node.storage.git.packfile import EntryKind, MalformedPack, describe_small
from node.storage.git.small_pack import Object, SmallPack

CHECK_EVERY = 64
MEMORY_BYTES_MAX = 8 * 1024**2
"""For the objects of recent packs, of all repositories together."""
LOOKUPS_MAX = 16_384
"""In recent packs, for the entries or the links of one pack (G3). What is not found by then is unknown."""

_NO_VERDICT = re.compile(r"did not receive expected object|index-pack took more than|stopped by signal")
"""git says this of a good pack too: if the repository was deleted or damaged meanwhile, or if git was ended."""

_PERSON = rb"[^<>\n]+ <[^<>\n]*> (?:0|[1-9][0-9]{0,9}) [+-][0-9]{4}\n"
_LINKS = rb"tree ([0-9a-f]{40})\n((?:parent [0-9a-f]{40}\n)*)"
_ANY_COMMIT = re.compile(_LINKS)
_PLAIN_COMMIT = re.compile(_LINKS + b"author " + _PERSON + b"committer " + _PERSON + rb"(?:gpgsig [^\n]*\n(?: [^\n]*\n)*)?\n")
_ENTRY = rb"(100644|100755|40000|120000|160000) ([ -.0-~]{1,255})\0(.{20})"
_ENTRIES = re.compile(b"(%b)" % _ENTRY, re.DOTALL)
_TREE = re.compile(b"(?:%b)+" % _ENTRY.replace(b"(", b"(?:"), re.DOTALL)
_PLAIN_NAME = re.compile(rb"\.gitignore|\.github|(?!\.[Gg][Ii][Tt]|\.+\Z)[^\\:~]+")
"""``.git``, ``.gitmodules`` and ``.gitattributes`` have other spellings on Windows; all have one of these characters."""
_CONTROLS = bytes([*range(9), 11, 12, *range(14, 32), 127])

_KINDS = {b"100644": EntryKind.BLOB, b"100755": EntryKind.BLOB, b"40000": EntryKind.TREE}

Fact = bytes | tuple[EntryKind, bytes]
"""An entry that a tree of the repository has; or the kind and name of one of its objects."""

log = structlog.get_logger()


class _Read(NamedTuple):
    """What a pack proves of every repository that has it. All that its objects link to is there too (O2)."""

    objects: dict[bytes, Object]
    facts: set[Fact]
    size_bytes: int


class PlainPacks:
    """The plain packs of one node. It remembers the objects of recent packs, whoever validated them."""

    def __init__(self, bytes_max: int) -> None:
        """``bytes_max``: no larger pack is plain."""
        self.accepted = 0
        self._bytes_max = min(bytes_max, INLINE_PACK_BYTES_MAX)
        self._read: OrderedDict[Digest, _Read] = OrderedDict()
        self._size_bytes = 0

    @property
    def check_due(self) -> bool:
        """Whether git has to validate the pack that was accepted last."""
        return self.accepted % CHECK_EVERY == 0

    def accept(self, pack: bytes, recent: Sequence[Digest]) -> Indexed | None:
        """``recent``: packs of committed changes that the repository still has, the newest first."""
        if len(pack) > self._bytes_max:
            return None
        known = [read for each in recent if (read := self._read.get(each))]
        try:
            small = SmallPack(pack, lambda name: next((read.objects[name] for read in known if name in read.objects), None))
        except MalformedPack:
            return None
        if not _is_plain(small.objects, known):
            return None
        whole, index = small.completed()
        if len(whole) + len(index) > self._bytes_max:
            return None
        ref = describe_small(f"pack-{whole[-20:].hex()}", whole, index)
        self._keep(ref.sha256, small.objects)
        self.accepted += 1
        commits = [(name, found.content) for name, found in small.objects.items() if found.kind is EntryKind.COMMIT]
        parents = {Oid(name.hex()): tuple([Oid(parent.hex()) for parent in _links(commit)[1]]) for name, commit in commits}
        return Indexed(None, ref, InlinePack(ref.sha256, whole, index), parents)

    def remember(self, pack: InlinePack) -> None:
        """git has accepted this pack. The next push may stand on it."""
        if self._bytes_max:
            try:
                self._keep(pack.sha256, SmallPack(pack.pack).objects)
            except MalformedPack:
                return  # too large to be of use

    def compare(self, ours: Indexed, gits: Indexed | str, recent: Sequence[Digest]) -> None:
        """``gits``: what git made of the pack that ``accept`` made on ``recent``, or why it refused it."""
        if isinstance(gits, str) and _NO_VERDICT.search(gits):
            log.warning("git refused a plain pack", pack=ours.ref.name, git=gits)
            for sha256 in recent:
                if read := self._read.pop(sha256, None):
                    self._size_bytes -= read.size_bytes
        elif isinstance(gits, str) or gits.ref != ours.ref:
            said = gits if isinstance(gits, str) else "it made another index"
            log.error("git judges every pack from now on", pack=ours.ref.name, git=said)
            self._bytes_max = self._size_bytes = 0
            self._read.clear()

    def _keep(self, sha256: Digest, objects: dict[bytes, Object]) -> None:
        if sha256 in self._read:
            return
        facts: set[Fact] = set()
        size_bytes = 1024
        for name, (kind, content) in objects.items():
            facts.add((kind, name))
            size_bytes += 256 + len(content)
            if kind is EntryKind.TREE and _TREE.fullmatch(content):
                entries = _ENTRIES.findall(content)
                facts.update([entry for entry, _, _, _ in entries])
                facts.update([(_KINDS[mode], target) for _, mode, _, target in entries if mode in _KINDS])
            elif kind is EntryKind.COMMIT:
                facts.update(_needs(content))
        self._read[sha256] = read = _Read(objects, facts, size_bytes + 160 * len(facts))
        self._size_bytes += read.size_bytes
        while self._size_bytes > MEMORY_BYTES_MAX:
            self._size_bytes -= self._read.popitem(last=False)[1].size_bytes


def _is_plain(objects: dict[bytes, Object], known: Sequence[_Read]) -> bool:
    needed: set[Fact] = set()
    entries: dict[Fact, tuple[bytes, bytes, bytes]] = {}
    for kind, content in objects.values():
        if kind is EntryKind.TREE and _TREE.fullmatch(content) and _in_order(found := _ENTRIES.findall(content)):
            entries |= {entry: (mode, name, target) for entry, mode, name, target in found}
        elif kind is EntryKind.COMMIT and _PLAIN_COMMIT.match(content) and _is_text(content):
            needed.update(_needs(content))
        elif kind is not EntryKind.BLOB or not _is_text(content):
            return False
    for entry in _unknown(set(entries), known):
        mode, name, target = entries[entry]
        if mode not in _KINDS or not _PLAIN_NAME.fullmatch(name):
            return False
        needed.add((_KINDS[mode], target))
    return not _unknown(needed - {(found.kind, name) for name, found in objects.items()}, known)


def _unknown(facts: set[Fact], known: Sequence[_Read]) -> set[Fact]:
    left = LOOKUPS_MAX
    for read in known:
        left -= len(facts)
        if not facts or left < 0:
            break
        facts = facts - read.facts
    return facts


def _in_order(entries: Sequence[tuple[bytes, bytes, bytes, bytes]]) -> bool:
    """No name twice. git sorts a folder as if its name ended in a slash."""
    keys = [name + b"/" if mode == b"40000" else name for _, mode, name, _ in entries]
    return keys == sorted(keys) and len({name for _, _, name, _ in entries}) == len(entries)


def _links(commit: bytes) -> tuple[list[bytes], list[bytes]]:
    """Its tree and its parents; neither if it spells them in another way."""
    found = _ANY_COMMIT.match(commit)
    if found is None:
        return [], []
    return [bytes.fromhex(found[1].decode())], [bytes.fromhex(parent) for parent in found[2].decode().split()[1::2]]


def _needs(commit: bytes) -> Sequence[Fact]:
    trees, parents = _links(commit)
    return [(EntryKind.TREE, tree) for tree in trees] + [(EntryKind.COMMIT, parent) for parent in parents]


def _is_text(content: bytes) -> bool:
    try:
        content.decode()
    except UnicodeDecodeError:
        return False
    return len(content.translate(None, _CONTROLS)) == len(content)
