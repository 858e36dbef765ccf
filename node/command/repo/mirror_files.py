"""Downloads the large files of a mirror, and reports any that are unavailable."""

import hashlib
import os
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from node.client.errors import CommandError
from node.client.progress import Progress
from node.client.repeats import Repeats
from node.client.rest import BLOCK_BYTES, Connection, refuse
from node.client.uploads import PROGRESS_S, SILENCE_S
from node.client.wording import counted
from node.command.output import Output
from node.importing import Pointer

DOWNLOADS_MAX = 4


class Lack(NamedTuple):
    """Why the mirror lacks a large file."""

    reason: str
    uploaded: bool = True


NEVER_UPLOADED = Lack("the cluster does not have it", uploaded=False)
"""The repository lacks such a file too, so the mirror is still exact."""


def download_all(
    url: str,
    name: str,
    headers: Mapping[str, str],
    wanted: Sequence[Pointer],
    storage: Path,
    output: Output,
) -> dict[str, Lack]:
    """Downloads the available files, and returns an error for each missing file.
    Raises ``CommandError``, ``NodeSilent``."""
    lacking = {}
    progress = Progress(output, PROGRESS_S)
    with ThreadPoolExecutor(DOWNLOADS_MAX) as pool:
        reasons = pool.map(lambda pointer: _download(url, name, headers, pointer, storage), wanted)
        try:
            for done, (pointer, reason) in enumerate(zip(wanted, reasons, strict=True), 1):
                if reason:
                    lacking[str(pointer)] = reason
                progress.report(f"{name}: {done:,} of {len(wanted):,} large files read")
        finally:
            pool.shutdown(cancel_futures=True)
    return lacking


def report(
    result: Mapping[str, Any],
    summary: str,
    lacking: Mapping[str, Lack],
    output: Output,
    *,
    accepted: bool,
) -> None:
    """Prints the result. Raises ``CommandError`` if an uploaded file could not be downloaded and
    ``accepted`` is false."""
    lines = [summary]
    if lacking:
        lines.append("it lacks these large files:")
        lines += (f"  {file}: {lack.reason}" for file, lack in lacking.items())
    output.result({**result, "missing_files": list(lacking)}, "\n".join(lines))
    if accepted:
        return
    failed = sum(lack.uploaded for lack in lacking.values())
    if failed:
        raise CommandError(
            f"{result['folder']} is complete except for {counted(failed, 'large file')} that no "
            "node could send; to accept that, add --missing-files"
        )


def _download(
    url: str, name: str, headers: Mapping[str, str], pointer: Pointer, storage: Path
) -> Lack | None:
    """Downloads one large file. Returns ``None`` on success."""
    path = f"/{name}.git/info/lfs/objects/{pointer.sha256}"
    repeats = Repeats()
    while True:
        with (
            closing(Connection(url, SILENCE_S)) as connection,
            connection.request("GET", path, headers) as response,
        ):
            if response.status == 200:
                return _save(
                    iter(lambda: response.read(BLOCK_BYTES), b""), pointer.file_in(storage)
                )
            answer = response.answer()
        if answer.status != 429 or not repeats.again(answer.reason, answer.retry_after_s or 0):
            break
    if answer.status in (401, 403, 409, 429):
        raise refuse(answer, f"large file {pointer.sha256} was not downloaded")
    return NEVER_UPLOADED if answer.status == 404 else Lack(answer.reason)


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
