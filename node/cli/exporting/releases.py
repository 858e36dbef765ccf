"""Saves the releases of a mirror as ordinary files.

    releases/TAG-ID/release.json    the release, as GitHub's API shows it
    releases/TAG-ID/notes.md
    releases/TAG-ID/assets/NAME

The ID keeps apart drafts of one tag, and tags that differ only in case or punctuation. An asset is
a large file, so it is downloaded like any other, and then hard-linked.

A release or asset that the cluster no longer shows is kept. It may be the last copy, or a draft
that only the token of an earlier run could see.
"""

import json
import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TypedDict, cast
from unicodedata import normalize

from node.cli.client.repositories import next_page, path_of
from node.cli.client.rest import get
from node.cli.client.sending.uploads import SILENCE_S
from node.cli.exporting.large_files import Downloads, Wanted, has_content
from node.common.text.asset_name import NAME_LENGTH_MAX, asset_name
from node.protocol.model.names import RepositoryName
from node.storage.files import fsync, rewrite_all

RELEASES = "releases"
PARTIAL = ".partial"
"""A file of a release has this name until it is complete."""
PAGE = 20
"""A page must fit into an answer, even with long notes."""
TAG_BYTES_MAX = 100


class Asset(TypedDict):
    id: int
    name: str
    size: int
    digest: str


class Release(TypedDict):
    """The fields that decide what is written. ``release.json`` has all others too."""

    id: int
    tag_name: str
    body: str | None
    assets: list[Asset]


def list_releases(url: str, repository: RepositoryName, *, local: bool = False) -> list[Release]:
    """Returns the releases that the caller may see. Raises ``CommandError`` and ``NodeSilent``."""
    failed = f"the releases of {repository} cannot be listed"
    path = f"/api/v3{path_of(repository)}/releases"
    found: dict[int, Release] = {}
    query = f"per_page={PAGE}"
    while query:
        answer = get(url, f"{path}?{query}", SILENCE_S, local=local)
        page = cast("list[Release]", answer.require(failed))
        found |= {each["id"]: each for each in page}
        # Use only the query: behind a proxy, the path would repeat the prefix in ``url``.
        query = (next_page(answer.link) or "").partition("?")[2]
    return list(found.values())


def save_releases(releases: Sequence[Release], mirror: Path, downloads: Downloads) -> list[Path]:
    """Returns the releases and assets on disk that the cluster no longer shows.
    Raises ``CommandError``, ``NodeSilent`` and ``OSError``."""
    downloads.save(
        [
            Wanted(_sha256_of(asset), asset["size"], f"{asset['name']} of {release['tag_name']}")
            for release in releases
            for asset in release["assets"]
        ]
    )
    root = mirror / RELEASES
    by_folder = {root / _folder_name(each): each for each in releases}
    kept = set(root.glob("*/")) - by_folder.keys()
    for folder, release in by_folder.items():
        placed = _save_release(release, folder, downloads)
        kept |= set(folder.glob("assets*/*")) - placed
    return sorted(kept)


def _save_release(release: Release, folder: Path, downloads: Downloads) -> set[Path]:
    """Returns the paths of the assets that it has saved."""
    folder.mkdir(parents=True, exist_ok=True)
    placed: set[Path] = set()
    described: list[dict[str, Any]] = []
    for asset, path in zip(release["assets"], _asset_paths(release["assets"]), strict=True):
        stored = downloads.saved_path(_sha256_of(asset))
        if stored:
            _link(stored, folder / path, folder / PARTIAL)
            placed.add(folder / path)
        described.append({**asset, "file": path if stored else None})
    metadata = json.dumps({**release, "assets": described}, indent=2, ensure_ascii=False)
    write_text(folder / "notes.md", release["body"] or "")
    write_text(folder / "release.json", f"{metadata}\n")
    return placed


def _folder_name(release: Release) -> str:
    return f"{_file_name(release['tag_name'], TAG_BYTES_MAX)}-{release['id']:d}"


def _asset_paths(assets: Sequence[Asset]) -> list[str]:
    """Some file systems ignore case and Unicode normalization. If a name would collide there with
    an earlier one, the asset gets a folder of its own."""
    paths = []
    taken: set[str] = set()
    for asset in assets:
        name = _file_name(asset["name"], NAME_LENGTH_MAX)
        key = normalize("NFKD", name).casefold()
        folder = f"assets-{asset['id']:d}" if key in taken else "assets"
        taken.add(key)
        paths.append(f"{folder}/{name}")
    return paths


def _file_name(text: str, bytes_max: int) -> str:
    """The result has no slash, and begins with neither a dot nor a control character."""
    return asset_name(text).encode()[:bytes_max].decode(errors="ignore") or "unnamed"


def _sha256_of(asset: Asset) -> str:
    return asset["digest"].removeprefix("sha256:")


def _link(stored: Path, path: Path, partial: Path) -> None:
    """Gives a large file a second name, or copies it if the file system has no hard links."""
    if (path.exists() and path.samefile(stored)) or has_content(path, stored.name):
        return
    path.parent.mkdir(exist_ok=True)
    partial.unlink(missing_ok=True)
    try:
        try:
            os.link(stored, partial)
        except OSError:
            shutil.copyfile(stored, partial)
            fsync(partial)
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


def write_text(path: Path, text: str) -> None:
    content = text.encode()
    if path.is_file() and path.read_bytes() == content:
        return
    partial = path.with_name(PARTIAL)
    # A killed run may have left a link to a large file here, which must not be overwritten.
    partial.unlink(missing_ok=True)
    rewrite_all(path, partial, content)
    fsync(path)
