"""Downloads the large files of a mirror, and records any that are unavailable.

The files come straight from the node. Neither git-lfs nor a committed ``.lfsconfig`` is involved.
"""

import hashlib
import os
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from node.cli.client.progress import Progress, Reporter
from node.cli.client.repeats import Repeats
from node.cli.client.rest import BLOCK_BYTES, Connection, refuse
from node.cli.client.sending.local import LocalRepository
from node.cli.client.sending.uploads import PROGRESS_S, SILENCE_S
from node.cli.importing import pointers_in
from node.protocol.model.names import RepositoryName, check_digest

DOWNLOADS_MAX = 4


class Lack(NamedTuple):
    """Why the mirror lacks a large file."""

    reason: str
    uploaded: bool = True


NEVER_UPLOADED = Lack("the cluster does not have it", uploaded=False)
"""The repository lacks such a file too, so the mirror is still exact."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """A large file that the mirror should have."""

    sha256: str
    size_bytes: int | None
    """``None`` if the node has not stated the size."""
    label: str = ""
    """Where the user would look for the file, such as its path in a commit."""

    def __str__(self) -> str:
        return f"{self.sha256} {self.label}".rstrip()


def committed_files(copy: LocalRepository) -> list[Wanted]:
    """Returns the large files to which the mirror's commits point."""
    pointers = pointers_in(copy, copy.refs().values())
    return [Wanted(each.sha256, each.size_bytes, each.path) for each in pointers]


class Downloads:
    """Saves large files where git-lfs looks for them, and remembers which ones are lacking."""

    def __init__(
        self,
        url: str,
        repository: RepositoryName,
        headers: Mapping[str, str],
        copy: LocalRepository,
        reporter: Reporter,
    ) -> None:
        self._url = url
        self._repository = repository
        self._headers = headers
        self._objects = copy.path / "lfs" / "objects"
        self._progress = Progress(reporter, PROGRESS_S)
        self._outcomes: dict[str, Lack | None] = {}
        """By SHA-256. ``None`` means that the file is saved."""
        self.lacking: dict[str, Lack] = {}

    @property
    def saved_count(self) -> int:
        return sum(lack is None for lack in self._outcomes.values())

    @property
    def uploaded_count(self) -> int:
        """How many of the wanted files the cluster has, whether or not it could send them."""
        return sum(lack is None or lack.uploaded for lack in self._outcomes.values())

    def save(self, files: Sequence[Wanted]) -> None:
        """Downloads the files that are not on disk yet.
        Raises ``CommandError``, ``NodeSilent`` and ``OSError``."""
        new = {each.sha256: each for each in files if each.sha256 not in self._outcomes}
        absent = [sha256 for sha256, each in new.items() if not self._is_saved(each)]
        self._outcomes |= dict.fromkeys(new)
        with ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
            lacks = pool.map(self._download, absent)
            try:
                for done, (sha256, lack) in enumerate(zip(absent, lacks, strict=True), 1):
                    self._outcomes[sha256] = lack
                    self._progress.report(
                        f"{self._repository}: {done:,} of {len(absent):,} large files read"
                    )
            finally:
                pool.shutdown(cancel_futures=True)
        for each in files:
            if lack := self._outcomes[each.sha256]:
                self.lacking[str(each)] = lack

    def unasked(self, files: Iterable[Wanted]) -> list[Wanted]:
        """Returns the files that have not been passed to ``save``."""
        return [each for each in files if not self.has_asked_for(each.sha256)]

    def has_asked_for(self, sha256: str) -> bool:
        return sha256 in self._outcomes

    def saved_path(self, sha256: str) -> Path | None:
        """Returns the path of a file that was passed to ``save``, or ``None`` if it is lacking."""
        return None if self._outcomes[sha256] else self._path(sha256)

    def _path(self, sha256: str) -> Path:
        return self._objects / sha256[:2] / sha256[2:4] / check_digest(sha256)

    def _is_saved(self, file: Wanted) -> bool:
        path = self._path(file.sha256)
        if file.size_bytes is None:
            return has_content(path, file.sha256)
        return path.is_file() and path.stat().st_size == file.size_bytes

    def _download(self, sha256: str) -> Lack | None:
        """Downloads one large file. Returns ``None`` on success."""
        path = f"/{self._repository}.git/info/lfs/objects/{sha256}"
        repeats = Repeats()
        while True:
            with (
                closing(Connection(self._url, SILENCE_S)) as connection,
                connection.request("GET", path, self._headers) as response,
            ):
                if response.status == 200:
                    return _save(iter(lambda: response.read(BLOCK_BYTES), b""), self._path(sha256))
                answer = response.answer()
            if answer.status != 429 or not repeats.again(answer.reason, answer.retry_after_s or 0):
                break
        if answer.status in (401, 403, 409, 429):
            raise refuse(answer, f"large file {sha256} was not downloaded")
        return NEVER_UPLOADED if answer.status == 404 else Lack(answer.reason)


def has_content(path: Path, sha256: str) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == sha256


def _save(blocks: Iterable[bytes], file: Path) -> Lack | None:
    """Verifies the file before renaming it into place, so that an interrupted download never counts
    as saved."""
    file.parent.mkdir(parents=True, exist_ok=True)
    partial = file.with_suffix(".partial")
    digest = hashlib.sha256()
    try:
        with partial.open("wb") as saved:
            for block in blocks:
                digest.update(block)
                saved.write(block)
            saved.flush()
            os.fsync(saved.fileno())
        if digest.hexdigest() != file.name:
            return Lack("the download was damaged or cut short")
        partial.replace(file)
    finally:
        partial.unlink(missing_ok=True)
    return None
