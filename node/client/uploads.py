"""Uploads the large files of a restore or an import."""

from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypedDict

from node.client.progress import Progress, Reporter
from node.client.repeats import Repeats
from node.client.rest import Connection, NodeAnswer, authorization, repeating
from node.protocol.model.names import RESTORE_HEADER

SILENCE_S = 60.0
PROGRESS_S = 5.0


class _Uploaded(TypedDict):
    version: int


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
