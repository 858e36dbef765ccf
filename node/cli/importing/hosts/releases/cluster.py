"""Reads and writes the releases of a repository in the cluster, through its GitHub API and
``api/github/imported.py``."""

import json
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec
from msgspec import Struct

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repeats import Repeats
from node.cli.client.repositories import next_page, path_of, repository_name
from node.cli.client.rest import Connection, NodeAnswer, NodeSilent, authorization, get
from node.cli.client.sending.uploads import SILENCE_S
from node.cli.client.writes import settled, write
from node.cli.importing.hosts.releases.model import File, Release, Text, fingerprint
from node.common.answers.repositories import Repository

PAGE = 20
"""A page must fit into an answer, even with long notes."""
FILE_BYTES_MAX = 4 * 1024**3
"""The limit of a file if the node does not report its own."""


class Origin(Struct, frozen=True):
    id: str
    version: str


class Asset(Struct, frozen=True):
    id: int
    name: str
    size: int
    digest: str
    label: str | None = None
    imported: Origin | None = None


class Stored(Struct, frozen=True):
    id: int
    tag_name: str
    is_shown_as_draft: bool = msgspec.field(name="draft")
    prerelease: bool
    assets: tuple[Asset, ...]
    name: str | None = None
    body: str | None = None
    imported: Origin | None = None
    tag_missing: bool = False

    @property
    def draft(self) -> bool:
        """A published release is also shown as a draft while its tag is missing."""
        return self.is_shown_as_draft and not self.tag_missing

    @property
    def text(self) -> Text:
        return Text(self.tag_name, self.name or "", self.body or "", self.draft, self.prerelease)

    @property
    def is_untouched(self) -> bool:
        """Whether the release was imported, and has not been edited here since."""
        if self.imported is None:
            return False
        return self.imported.version.partition(":")[0] == fingerprint(self.text)


class ClusterReleases:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(self, url: str, name: str) -> None:
        path = path_of(repository_name(name))
        limits = get(url, path).require(name, Repository).get("limits", {})
        self._url = url
        self._path = f"/api/v3{path}/releases"
        self.file_bytes_max = limits.get("lfs_file_bytes_max", FILE_BYTES_MAX)
        self.writes = 0
        self._prepare: Callable[[], object] | None = None

    def writing(self, context: AbstractContextManager[None]) -> ExitStack:
        """Returns a context that enters ``context`` only before the first write."""
        stack = ExitStack()
        self._prepare = lambda: stack.enter_context(context)
        return stack

    def read(self) -> list[Stored]:
        found = dict[int, Stored]()
        query = f"per_page={PAGE}"
        while query:
            answer = get(self._url, f"{self._path}?{query}", SILENCE_S)
            page = msgspec.convert(
                answer.require("the releases here cannot be listed"), list[Stored]
            )
            found |= {each.id: each for each in page}
            query = (next_page(answer.link) or "").partition("?")[2]
        return list(found.values())

    def latest_id(self) -> int | None:
        answer = get(self._url, f"{self._path}/latest")
        return (
            None
            if answer.status == 404
            else answer.require("the latest release here cannot be read", dict[str, Any])["id"]
        )

    def save(self, release: Release, old: Stored | None, *, make_latest: bool | None) -> Stored:
        body = msgspec.to_builtins(release.text) | {
            "target_commitish": release.target,
            "make_latest": make_latest,
            "imported": _imported(release.id, release) | {"published_ms": release.published_ms},
        }
        saved = self._change("PATCH", f"/{old.id}", body) if old else self._change("POST", "", body)
        return msgspec.convert(saved, Stored)

    def upload(
        self, release: Stored, file: File, path: Path, sha256: str, old: Asset | None
    ) -> None:
        """Adds a file. One change replaces ``old``, so a refusal loses nothing."""
        query = {
            "name": file.name,
            "label": file.label,
            "digest": f"sha256:{sha256}",
            "replaces": old.id if old else "",
            "imported": json.dumps(_imported(fingerprint(file.url), file)),
        }
        kind = (
            file.content_type
            if file.content_type.isascii() and file.content_type.isprintable()
            else ""
        )
        headers = {
            "Content-Length": str(path.stat().st_size),
            "Content-Type": kind[:255] or "application/octet-stream",
        }

        def send() -> NodeAnswer:
            target = f"{self._path}/{release.id}/assets?{urlencode(query)}"
            with (
                path.open("rb") as content,
                closing(Connection(self._url, SILENCE_S)) as connection,
                connection.request(
                    "POST", target, headers | authorization(self._url), content
                ) as response,
            ):
                return response.answer()

        try:
            self._written(send)
        except NodeSilent as error:
            raise CommandError(
                f"{error}; run the command again", Exit.UNKNOWN if error.sent else Exit.UNAVAILABLE
            ) from error

    def delete(self, stored: Stored | Asset) -> None:
        self._change(
            "DELETE", f"/assets/{stored.id}" if isinstance(stored, Asset) else f"/{stored.id}"
        )

    def _change(self, method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        again = "the same command and --update"
        return self._written(
            lambda: write(
                self._url, method, self._path + path, body, check_with=again, timeout_s=SILENCE_S
            )
        )

    def _written(self, send: Callable[[], NodeAnswer]) -> dict[str, Any]:
        """Repeats a write that certainly had no effect because the nodes were busy."""
        if prepare := self._prepare:
            self._prepare = None
            prepare()
        repeats = Repeats()
        answer = send()
        while answer.status in (429, 503) and repeats.again(answer.reason):
            answer = send()
        body = settled(answer, "the cluster refused it", dict[str, Any])
        self.writes += 1
        return body


def _imported(source_id: str, copied: Release | File) -> dict[str, object]:
    return {
        "id": source_id,
        "version": copied.version or "unknown",
        "author": copied.author,
        "created_ms": copied.created_ms,
    }
