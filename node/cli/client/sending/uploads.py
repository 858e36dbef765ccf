"""Finds and uploads the large files that a restore or an import must send."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Any, Protocol, TypedDict

from node.cli.client.progress import Progress, Reporter
from node.cli.client.repeats import Repeats
from node.cli.client.rest import Connection, NodeAnswer, authorization, refuse, repeating, request
from node.protocol.model.names import RESTORE_HEADER

SILENCE_S = 60.0
PROGRESS_S = 5.0
BATCH_FILES = 100
BATCH_S = 60.0


class _Named(Protocol):
    @property
    def sha256(self) -> str: ...

    @property
    def size_bytes(self) -> int: ...


class _Uploaded(TypedDict):
    version: int


def absent_from[File: _Named](url: str, name: str, files: Sequence[File]) -> list[File]:
    """Returns the large files that the repository lacks, or has lost.
    Raises ``CommandError`` and ``NodeSilent``."""
    absent: set[str] = set()
    for batch in batched(files, BATCH_FILES, strict=False):
        # Prefer an upload query, which also reveals files that the nodes have lost. Archived
        # repositories allow only downloads.
        answer = _ask(url, name, "upload", batch)
        if answer.ok:
            absent.update(
                each["oid"]
                for each in answer.body_as(dict[str, Any])["objects"]
                if "actions" in each or "error" in each
            )
            continue
        if answer.status == 403:
            answer = _ask(url, name, "download", batch)
        if not answer.ok:
            raise refuse(answer, f"the large files of {name} cannot be listed")
        objects = answer.body_as(dict[str, Any])["objects"]
        absent.update(each["oid"] for each in objects if "error" in each)
    return [file for file in files if file.sha256 in absent]


def _ask(url: str, name: str, operation: str, files: Sequence[_Named]) -> NodeAnswer:
    body = {
        "operation": operation,
        "objects": [{"oid": each.sha256, "size": each.size_bytes} for each in files],
    }
    headers = dict.fromkeys(("Content-Type", "Accept"), "application/vnd.git-lfs+json")
    return request(
        url,
        "POST",
        f"/{name}.git/info/lfs/objects/batch",
        body=body,
        headers=headers,
        timeout_s=BATCH_S,
    )


def upload_all(
    url: str,
    name: str,
    files: Mapping[str, Path | Callable[[], Path | None]],
    reporter: Reporter,
    reached: Callable[[int], None] = lambda version: None,
    *,
    restores: bool = False,
) -> None:
    """Uploads ``files`` (keyed by SHA-256). After each upload, calls ``reached`` with the
    repository's new version. A function provides its file when that is due, or returns ``None`` to
    skip it. Raises ``CommandError`` and ``NodeSilent``."""
    progress = Progress(reporter, PROGRESS_S)
    for done, (sha256, file) in enumerate(files.items()):
        progress.report(f"{name}: {done:,} of {len(files):,} large files uploaded")
        path = file() if callable(file) else file
        if path is None:
            continue
        put = partial(_put, url, f"/{name}.git/info/lfs/objects/{sha256}", path, restores=restores)
        answer = repeating(put, Repeats(), idempotent=True, if_lost=True)
        answer.require(f"large file {sha256} was not uploaded")
        reached(answer.body_as(_Uploaded)["version"])


def _put(url: str, target: str, path: Path, *, restores: bool) -> NodeAnswer:
    with path.open("rb") as file, closing(Connection(url, SILENCE_S)) as connection:
        headers = {**authorization(url), "Content-Length": str(path.stat().st_size)}
        if restores:
            headers[RESTORE_HEADER] = "1"
        with connection.request("PUT", target, headers, file) as response:
            answer = response.answer()
            version = int(response.headers.get("X-Gitquorum-Version", "0"))
            return replace(answer, body=_Uploaded(version=version)) if answer.ok else answer
