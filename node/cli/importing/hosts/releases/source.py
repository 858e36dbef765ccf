"""Reads the releases of a repository, and fits them to what a release can hold here. Whatever does
not fit is named in a note.

GitHub and Gitea describe releases alike, and list drafts only for a token that may write. Download
URLs are built from the user's URL, because a server may advertise any other host.
"""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from urllib.parse import quote

from msgspec import Struct

from node.cli.importing.hosts.api import ListTooLong, Response, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITEA, GITLAB, Host
from node.cli.importing.hosts.releases import gitlab
from node.cli.importing.hosts.releases.model import (
    File,
    Release,
    Releases,
    Text,
    fingerprint,
    ms_of,
)
from node.common.text.asset_name import NAME_LENGTH_MAX, asset_name
from node.common.text.wording import counted
from node.protocol.model.names import NameRefused, check_writable_ref

BODY_LENGTH_MAX = 125_000


class _User(Struct):
    login: str | None = None


class _Asset(Struct):
    id: int
    name: str
    size: int
    uuid: str = ""
    label: str | None = None
    content_type: str | None = None
    digest: str | None = None
    state: str = "uploaded"
    type: str = ""
    """Forgejo has assets of the type ``external``, which are only links."""
    browser_download_url: str = ""
    uploader: _User | None = None
    created_at: datetime | None = None
    updated_at: datetime | None = None


class _Release(Struct):
    id: int
    tag_name: str | None = None
    target_commitish: str | None = None
    name: str | None = None
    body: str | None = None
    draft: bool = False
    prerelease: bool = False
    author: _User | None = None
    created_at: datetime | None = None
    published_at: datetime | None = None
    assets: list[_Asset] | None = None


def read_releases(
    api: SourceApi, host: Host, hosted: HostedRepository, *, skip_invalid: bool
) -> Releases:
    """Raises ``CommandError`` if releases may exist but cannot be listed."""
    found = Releases()
    if hosted.has_releases is False or hosted.releases_access_level == "disabled":
        if hosted.release_counter != 0:
            found.notes.append(
                "its releases are switched off at the source; to import any that it has, "
                "switch them on"
            )
        return replace(found, listed=False)
    page_size = "limit=50" if host.product == GITEA else "per_page=50"
    first = api.get(f"{host.api_url(hosted.path)}/releases?{page_size}")
    if first.status == 404 and not (hosted.has_releases or hosted.releases_access_level):
        return Releases(
            listed=False,
            notes=[f"no releases were copied, because the source has no list: {first.reason}"],
        )
    listed = (
        gitlab.releases(api, host, hosted, first)
        if host.product == GITLAB
        else _releases(api, host, hosted, first, found)
    )
    # A new release shifts the pages, so another one is listed twice.
    unique = {each.id: each for each in listed}.values()
    for release in sorted(unique, key=lambda each: (each.created_ms or 0, len(each.id), each.id)):
        if skip_invalid and not _is_valid(release.text.tag_name):
            found.leave(
                "releases",
                f"left out: the release {release.text.tag_name}, whose tag cannot be stored",
            )
        else:
            found.all.append(_fitted(release, found))
    is_hidden = hosted.releases_access_level == "private"
    found.restricted = any(
        is_hidden or any(file.restricted for file in each.files) for each in found.all
    )
    return found


def _releases(
    api: SourceApi, host: Host, hosted: HostedRepository, first: Response, found: Releases
) -> Iterator[Release]:
    listed = list[_Release]()
    latest_id = None
    try:
        for each in api.items(first, _Release, "releases"):
            listed.append(each)
    except ListTooLong:
        found.truncated = True
    if any(not (each.draft or each.prerelease) for each in listed):
        latest = api.get(f"{host.api_url(hosted.path)}/releases/latest")
        if latest.status != 404:
            latest_id = latest.require(_Release, "a release").id
    for each in listed:
        tag = each.tag_name or f"untagged-{each.id}"
        files = []
        links = []
        for asset in sorted(each.assets or (), key=lambda asset: asset.id):
            if asset.type == "external":
                links.append((asset.name, asset.browser_download_url))
            elif asset.state != "uploaded":
                found.leave(
                    "release_files",
                    f"left out: {tag}/{asset.name}, whose upload to the source did not finish",
                )
            else:
                files.append(_file(host, hosted, asset))
        yield Release(
            id=str(each.id),
            text=Text(tag, each.name or "", each.body or "", each.draft, each.prerelease),
            files=tuple(files),
            links=tuple(links),
            target=each.target_commitish or None,
            author=(each.author and each.author.login) or None,
            created_ms=ms_of(each.created_at),
            published_ms=None if each.draft else ms_of(each.published_at or each.created_at),
            latest=each.id == latest_id,
        )


def _file(host: Host, hosted: HostedRepository, asset: _Asset) -> File:
    """Gitea's download URL names only the tag and the file, which several drafts or files may
    share. The UUID is unique."""
    if host.product == GITEA:
        url = f"{host.web}/attachments/{quote(asset.uuid, safe='')}"
    else:
        url = f"{host.api_url(hosted.path)}/releases/assets/{asset.id}"
    algorithm, _, checksum = (asset.digest or "").lower().partition(":")
    return File(
        name=asset.name,
        url=url,
        version=fingerprint(asset.id, asset.uuid, asset.size, asset.created_at),
        size_bytes=asset.size,
        sha256=checksum if algorithm == "sha256" else None,
        label=asset.label or "",
        content_type=asset.content_type or "",
        author=(asset.uploader and asset.uploader.login) or None,
        created_ms=ms_of(asset.created_at),
    )


def _fitted(release: Release, found: Releases) -> Release:
    text = release.text
    files = dict[str, File]()
    for file in release.files:
        if file.size_bytes == 0:
            found.leave("release_files", f"left out: {text.tag_name}/{file.name}, which is empty")
            continue
        name = _free_name(file.name, files)
        if name != file.name:
            found.notes.append(f"the file {text.tag_name}/{file.name} is named {name} here")
        former_name = "" if name == file.name else file.name
        label = "".join(filter(str.isprintable, file.label or former_name))
        files[name] = replace(file, name=name, label=label[:NAME_LENGTH_MAX])
    links = ""
    if release.links:
        links = "\n\n### Links\n" + "".join(
            f"\n- {_link(name, url)}" for name, url in release.links
        )
        what = f"{counted(len(release.links), 'link')} of the release {text.tag_name}"
        found.leave(
            "linked_files", f"the notes keep {what}; no linked file was copied", len(release.links)
        )
    if len(text.name) > NAME_LENGTH_MAX or len(text.body + links) > BODY_LENGTH_MAX:
        found.notes.append(
            f"the title or the notes of the release {text.tag_name} are cut to the "
            "length that fits here"
        )
    text = replace(
        text, name=text.name[:NAME_LENGTH_MAX], body=(text.body + links)[:BODY_LENGTH_MAX]
    )
    return replace(release, text=text, files=tuple(files.values()))


def _link(name: str, url: str) -> str:
    """Formats a link in Markdown. Its name stays text."""
    escaped = "".join(
        f"\\{char}" if char in "\\[]<>*_`&" else char for char in " ".join(name.split())
    )
    return f"[{escaped}](<{quote(url, safe='%/:?#[]@!$&()*+,;=')}>)"


def _free_name(given: str, taken: dict[str, File]) -> str:
    """Returns a valid name that no earlier file has.
    Gitea allows several files with the same name."""
    name = base = (
        asset_name(asset_name(given).encode()[-NAME_LENGTH_MAX:].decode(errors="ignore")) or "file"
    )
    number = 1
    while name in taken:
        number += 1
        name = asset_name(f"{number}-{base}".encode()[:NAME_LENGTH_MAX].decode(errors="ignore"))
    return name


def _is_valid(tag: str) -> bool:
    try:
        check_writable_ref(f"refs/tags/{tag}")
    except NameRefused:
        return False
    return True
