"""Restores small repositories side by side, each with one creation and one push, and without git.

The main thread reads the backup and takes every decision. The other threads only send requests,
which the nodes combine. A repository that fails here is left to ``rebuild.py``, which continues it
alone, as after an interruption, and reports why it fails.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import batched, compress
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

from node.cli.backup.folder.backup_set import BackupSet, file_of
from node.cli.backup.folder.objects import SMALL_PACK_BYTES, small_objects
from node.cli.backup.restore.protection import Protections
from node.cli.backup.restore.remainder import Remainder
from node.cli.client.disk_map import temporary_writes
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, at_once, has_quorum
from node.cli.client.sending.push import PushOptions
from node.cli.client.sending.ref_batches import may_be_split, portions, written
from node.protocol.model.ids import RepoId
from node.protocol.model.names import HIDDEN_PREFIX, TEMPORARY_PREFIXES
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.service.write.built_packs import pack_of
from node.storage.git.packs.packfile import EntryKind
from node.storage.git.receive.small_pack import Object

REPOSITORIES_MIN = 16
"""A restore of fewer repositories takes them one by one."""
AT_ONCE = 256
"""How many repositories are looked at before the small ones among them are sent."""
THREADS = 32
"""This many repositories are created together, and then filled."""
CONTENT_BYTES_MAX = 2 * 1024**2

_GITLINK = b"160000"
_HEADER_LINK = re.compile(rb"^(?:tree|parent|object) ([0-9a-f]+)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class SmallRepository:
    key: RepoId
    """Its ID in the backup."""
    name: RepoId
    digest: str
    """That of the saved position."""
    wanted: Register
    rest: Remainder
    create: Callable[[], None]


type _Waiting = tuple[SmallRepository, Path]
"""A repository, and the file with its pack."""


class SmallRepositories:
    """Collects repositories that the cluster lacks, and then sends them together."""

    def __init__(
        self, url: str, folder: BackupSet, protections: Protections, reporter: Reporter
    ) -> None:
        self._url = url
        self._folder = folder
        self._protections = protections
        self._reporter = reporter
        self._waiting: list[_Waiting] = []
        with temporary_writes():
            self._packs = TemporaryDirectory(prefix="gitquorum-restore-")

    def close(self) -> None:
        self._packs.cleanup()

    def add(self, repository: SmallRepository) -> bool:
        """Returns False if the repository is not small, or needs further requests.
        Raises ``Damaged``."""
        wanted = repository.wanted
        refs = repository.rest.refs
        has_own_refs = any(ref.startswith((HIDDEN_PREFIX, *TEMPORARY_PREFIXES)) for ref in refs)
        needs_marker = may_be_split(refs) or self._protections.inherits(repository.name)
        if has_own_refs or needs_marker or wanted.files or wanted.locks:
            return False
        pack = _reachable_pack(self._folder, wanted) if refs else b""
        if pack is None:
            return False
        path = Path(self._packs.name, f"{len(self._waiting)}.pack")
        with temporary_writes():
            path.write_bytes(pack)
        self._waiting.append((repository, path))
        return True

    def send(self) -> list[SmallRepository]:
        """Returns the repositories that are not completely restored."""
        waiting = self._waiting
        self._waiting = []
        outage = Event()
        sent = set()
        # Creations share a write of the list of repositories only if they arrive together.
        for group in batched(waiting, THREADS, strict=False):
            created = self._side_by_side(self._create, group, outage)
            sent |= {each.name for each, _ in self._side_by_side(self._fill, created, outage)}
        return [repository for repository, _ in waiting if repository.name not in sent]

    def _side_by_side(
        self,
        step: Callable[[SmallRepository, Path], None],
        waiting: Sequence[_Waiting],
        outage: Event,
    ) -> list[_Waiting]:
        """Returns those for which the step has succeeded."""

        def attempt(item: _Waiting) -> bool:
            """After an outage, the others would only wait for the same error."""
            try:
                if not outage.is_set():
                    step(*item)
                    return True
            except CommandError as error:
                if error.code in (Exit.UNAVAILABLE, Exit.UNKNOWN) and not has_quorum(self._url):
                    outage.set()
            except NodeSilent:
                outage.set()
            return False

        return list(compress(waiting, at_once(attempt, waiting, THREADS)))

    def _create(self, repository: SmallRepository, _: Path) -> None:
        repository.create()
        self._protections.begin(repository.name, repository.digest, repository.rest, created=True)

    def _fill(self, repository: SmallRepository, pack: Path) -> None:
        name = repository.name
        digest = repository.digest
        wanted = repository.wanted
        options = PushOptions({}, missing_files=True, restores=True)
        with self._protections.exempted(name, digest):
            for refs in portions(repository.rest.refs, wanted.head):
                list(written(self._url, wanted.name, refs, pack, self._reporter, options=options))
        self._protections.finish(name, digest)


def _reachable_pack(folder: BackupSet, wanted: Register) -> bytes | None:
    """Returns a pack of the objects that the refs reach, or ``None`` if that needs git."""
    if wanted.pack_bytes > SMALL_PACK_BYTES:
        return None
    packs = wanted.needs(0).packs
    objects: dict[bytes, Object] = {}
    size_bytes = 0
    for pack in packs:
        found = small_objects(folder, pack)
        size_bytes += sum(len(each.content) for each in found.values()) if found else 0
        if found is None or size_bytes > CONTENT_BYTES_MAX:
            return None
        objects |= found

    reached = _reached(objects, wanted)
    if reached is None:
        return None
    if len(packs) == 1 and len(reached) == len(objects):
        return folder.stored.content(file_of(packs[0].sha256, "pack"))
    contents = {oid: (kind.name.lower().encode(), data) for oid, (kind, data) in reached.items()}
    _, built = pack_of(contents, wanted.object_format)
    return built.pack


def _reached(objects: Mapping[bytes, Object], wanted: Register) -> dict[bytes, Object] | None:
    """Returns ``None`` if an object is missing or malformed."""
    reached: dict[bytes, Object] = {}
    due = [bytes.fromhex(ref.oid) for ref in wanted.refs.values()]
    try:
        while due:
            oid = due.pop()
            if oid not in reached:
                reached[oid] = objects[oid]
                due += _links(objects[oid], wanted.object_format)
    except KeyError, ValueError:
        return None
    return reached


def _links(found: Object, object_format: ObjectFormat) -> Iterator[bytes]:
    """Yields the objects that this one refers to. Raises ``ValueError``."""
    kind, content = found
    if kind in (EntryKind.COMMIT, EntryKind.TAG):
        header, _, _ = content.partition(b"\n\n")
        yield from (bytes.fromhex(oid.decode()) for oid in _HEADER_LINK.findall(header))
    at = 0
    while kind is EntryKind.TREE and at < len(content):
        oid_at = content.index(b"\0", at) + 1
        end = oid_at + object_format.oid_bytes
        if not content.startswith(_GITLINK, at):
            yield content[oid_at:end]
        at = end
