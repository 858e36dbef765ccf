"""Sends refs and their history to a repository during an import or a restore. A large history is
sent in several pieces.

Temporary refs point to the pieces already sent (``node/protocol/model/names.py``). These refs
protect the pieces from garbage collection, and let a rerun resume. They also mark the repository as
incomplete until ``Sender.finish`` deletes them.
"""

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Literal

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get, get_pages
from node.cli.client.sending.local import LocalRepository
from node.cli.client.sending.push import MEGABYTE, PushOptions
from node.cli.client.sending.ref_batches import may_be_split, portions, written
from node.cli.client.sending.splitter import Splitter
from node.common.answers.repositories import RefPage, Repository
from node.common.text.wording import counted
from node.protocol.model.names import INCOMPLETE_PREFIXES, PIECES_PREFIXES, TEMPORARY_PREFIXES
from node.protocol.model.object_format import ObjectFormat, is_zero

REFS_PAGE = 1000


class Sender:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(
        self,
        url: str,
        name: str,
        git_dir: Path,
        reporter: Reporter,
        *,
        purpose: Literal["import", "restore"],
        live: bool = False,
        before_marking: Callable[[], None] = lambda: None,
    ) -> None:
        """The repository must exist.
        If ``live`` is set, the repository is already complete and is never marked incomplete.
        ``before_marking`` is called before each push of a ref that marks it as incomplete."""
        path = path_of(repository_name(name))
        found = get(url, path).require(name, Repository)
        self.limits = found["limits"]
        self.refs = refs_of(url, name)
        """The repository's refs, including the changes that this sender has made."""
        self.changes = 0
        """The number of changes that this sender has committed."""
        self.missing_files = False
        """If true, pushes may refer to large files that the repository does not have (L4)."""
        self._restores = purpose == "restore"
        self._url = url
        self._name = name
        self._reporter = reporter
        self._local = LocalRepository(git_dir)
        prefixes = PIECES_PREFIXES if live else INCOMPLETE_PREFIXES
        self._prefix = f"{prefixes[0]}{purpose}/"
        self._own_prefixes = tuple(f"{prefix}{purpose}/" for prefix in TEMPORARY_PREFIXES)
        self._needs_marker = not live
        self._before_marking = before_marking

    def write(self, refs: Mapping[str, str], head: str | None, *, unfinished: bool = False) -> None:
        """Creates or moves refs.
        ``unfinished`` marks the repository as incomplete even if the refs fit into one push."""
        changed = {ref: oid for ref, oid in refs.items() if self.refs.get(ref) != oid}
        if not changed:
            return
        # Slow nodes can force a split of even a single batch.
        if self._needs_marker and (unfinished or may_be_split(changed)):
            self.mark_incomplete()
            # The refs from a backup may include the marker ref that was just written.
            changed = {ref: oid for ref, oid in changed.items() if self.refs.get(ref) != oid}
        tips = set(changed.values())
        scratch = self._local.path / "piece.pack"
        pack_bytes_max = self.limits["pack_bytes_max"]
        splitter = Splitter(
            self._local, self.refs.values(), pack_bytes_max, scratch, may_exceed=self._restores
        )
        try:
            pack = splitter.whole(tips) or self._send_pieces(splitter, tips)
            self._push(changed, pack, head)
        finally:
            scratch.unlink(missing_ok=True)

    def hold(self, oids: Iterable[str]) -> None:
        """Sends objects that get no lasting ref."""
        self.write(self._temporary(oids), None)

    def mark_incomplete(self) -> None:
        """Marks the repository as incomplete before any data is sent. The marker is a ref that
        points to the empty tree.

        A hook or the caller's role may forbid the marker ref but allow all other refs, so a refusal
        only causes a warning.
        """
        needed = self._needs_marker
        self._needs_marker = False
        if not needed or any(ref.startswith(self._prefix) for ref in self.refs):
            return
        try:
            self.write(self._temporary([self._local.run("mktree")]), None)
        except CommandError as error:
            if error.code is not Exit.FAILED:
                raise
            self._reporter.warning(
                f"{self._name} is not marked as incomplete, so clients can clone a part of it: "
                f"{error}"
            )

    def delete(self, refs: Iterable[str]) -> None:
        self._push({ref: ObjectFormat.of(self.refs[ref]).zero for ref in refs}, None)

    def finish(self) -> None:
        """Deletes the temporary refs, including those of an earlier run.
        The repository is then complete."""
        self.delete([ref for ref in self.refs if ref.startswith(self._own_prefixes)])

    def _send_pieces(self, splitter: Splitter, tips: set[str]) -> Path:
        """Sends every piece except the last, and returns the last piece's pack.
        Packing overlaps with sending."""
        self._reporter.progress(
            f"{self._name} is larger than one push may be, so it is sent in pieces"
        )
        pieces = splitter.pieces(tips)
        number = 0
        sent_bytes = 0
        piece = next(pieces)
        with ThreadPoolExecutor(1) as packer:
            while piece.tips:
                pack = piece.pack.replace(piece.pack.with_suffix(".sending"))
                number += 1
                sent_bytes += pack.stat().st_size
                following = packer.submit(pieces.__next__)
                try:
                    self._push(self._temporary(piece.tips), pack)
                finally:
                    pack.unlink()
                total = max(splitter.total_bytes, sent_bytes) / MEGABYTE
                self._reporter.progress(
                    f"{self._name}: piece {number} stored, "
                    f"{sent_bytes / MEGABYTE:,.1f} of {total:,.1f} MB"
                )
                piece = following.result()
        return piece.pack

    def _temporary(self, oids: Iterable[str]) -> dict[str, str]:
        return {self._prefix + oid: oid for oid in oids if self._prefix + oid not in self.refs}

    def _is_marker(self, ref: str) -> bool:
        return ref.startswith(self._prefix) and ref.startswith(INCOMPLETE_PREFIXES)

    def _push(self, refs: Mapping[str, str], pack: Path | None, head: str | None = None) -> None:
        if any(self._is_marker(ref) and not is_zero(oid) for ref, oid in refs.items()):
            self._before_marking()
        options = PushOptions(self.refs, missing_files=self.missing_files, restores=self._restores)
        done = 0
        for portion in portions(refs, head):
            pushes = written(self._url, self._name, portion, pack, self._reporter, options=options)
            for _ in pushes:
                self.changes += 1
                pack = None
            for ref, oid in portion.items():
                if is_zero(oid):
                    del self.refs[ref]
                else:
                    self.refs[ref] = oid
            done += len(portion)
            if done < len(refs):
                self._reporter.progress(
                    f"{self._name}: {done:,} of {counted(len(refs), 'ref')} written"
                )


def refs_of(url: str, name: str) -> dict[str, str]:
    path = f"{path_of(repository_name(name))}/refs?limit={REFS_PAGE}&incomplete=true"
    pages = get_pages(url, path, f"the refs of {name} cannot be read", RefPage)
    return {each["name"]: each["oid"] for page in pages for each in page["refs"]}
