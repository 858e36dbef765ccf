"""Converts the Git objects that a worker has parsed to GitHub's JSON. ``node/service/github`` has
the shapes that need no worker."""

import zlib
from typing import Any

import msgspec

from node.protocol.model.object_format import ObjectFormat
from node.service.github.values import Json, escaped, timestamp
from node.service.workers.git_output import FOLDER, LINK, SUBMODULE, Entry
from node.service.workers.identities import identity_of
from node.service.workers.links import fits
from node.service.workers.objects.calls import Call, CallResult
from node.service.workers.objects.lookup import Parsed, valid
from node.service.workers.revisions import short_name
from node.service.workers.signatures import COMMIT_HEADERS, split_tag_message
from node.service.workers.submodules import repository_here

COMPRESSED_ABOVE = 256 * 1024
"""Response bodies above this size are compressed, to save memory in the node."""


def result_of(content: object, **fields: Any) -> CallResult:
    body = GrowingBody()
    body.add(content if isinstance(content, bytes) else msgspec.json.encode(content))
    return body.result(**fields)


class GrowingBody:
    """A body that is compressed while it grows, if it becomes large."""

    def __init__(self) -> None:
        self._body = bytearray()
        self._compressor = zlib.compressobj(1, wbits=16 + zlib.MAX_WBITS)
        self._is_large = False

    def add(self, piece: bytes) -> None:
        if self._is_large:
            self._body += self._compressor.compress(piece)
            return
        self._body += piece
        if len(self._body) > COMPRESSED_ABOVE:
            self._is_large = True
            self._body = bytearray(self._compressor.compress(self._body))

    def result(self, **fields: Any) -> CallResult:
        end = self._compressor.flush() if self._is_large else b""
        return CallResult(bytes(self._body) + end, compressed=self._is_large, **fields)


def type_of(mode: str) -> str:
    if mode == FOLDER:
        return "tree"
    return "commit" if mode == SUBMODULE else "blob"


def pointer(call: Call, kind: str, oid: str) -> Json:
    return {"sha": oid, "url": f"{call.api_url}/git/{kind}s/{oid}"}


def ref(call: Call, name: str, kind: str, oid: str) -> Json:
    target = {"type": kind, **pointer(call, kind, oid)}
    return {
        "ref": name,
        "node_id": name,
        "url": f"{call.api_url}/git/{escaped(name)}",
        "object": target,
    }


def short_ref(api_url: str, name: str, oid: str) -> Json:
    return {"name": short_name(name), "commit": {"sha": oid, "url": f"{api_url}/commits/{oid}"}}


def content(call: Call, rev: str, entry: Entry, submodule_url: str = "") -> Json:
    links = entry_links(call, rev, entry, submodule_url)
    return {
        "type": {FOLDER: "dir", LINK: "symlink", SUBMODULE: "submodule"}.get(entry.mode, "file"),
        "name": valid(entry.name),
        "path": valid(entry.path),
        "sha": entry.oid,
        "size": entry.size,
        **links,
        "_links": {"self": links["url"], "git": links["git_url"], "html": links["html_url"]},
    }


def entry_links(call: Call, rev: str, entry: Entry, submodule_url: str = "") -> Json:
    """Returns the URLs of an entry.
    If the entry's path cannot appear in a URL, the URLs use its object id instead."""
    path = escaped(entry.path)
    rev = escaped(rev)
    url = f"{call.api_url}/contents/{path}?ref={rev}"
    place = f"{rev}:{path}"
    if entry.mode == SUBMODULE:
        site, *parent = call.web_url.rsplit("/", 2)
        api = call.api_url.rsplit("/", 2)[0]
        name = repository_here(submodule_url, "/".join(parent), call.own_urls)
        links = {
            "git_url": f"{api}/{name}/git/trees/{entry.oid}",
            "html_url": f"{site}/{name}/files/{entry.oid}",
        }
        return {"url": url, **(links if name else dict.fromkeys(links)), "download_url": None}
    git_url = pointer(call, type_of(entry.mode), entry.oid)["url"]
    if not fits(entry.path):
        url = git_url
        place = entry.oid
    download_url = f"{call.web_url}/raw/{place}" if entry.is_file else None
    return {
        "url": url,
        "git_url": git_url,
        "html_url": f"{call.web_url}/files/{place}",
        "download_url": download_url,
    }


def git_commit(call: Call, found: Parsed) -> Json:
    return {
        **_commit_links(call, "git/commits", found.oid),
        "node_id": found.oid,
        **_commit_data(call, found),
        "parents": [_commit_links(call, "git/commits", parent) for parent in found.all("parent")],
    }


def commit(call: Call, found: Parsed) -> Json:
    return {
        **_commit_links(call, "commits", found.oid),
        "node_id": found.oid,
        "comments_url": f"{call.api_url}/commits/{found.oid}/comments",
        "commit": {
            "url": f"{call.api_url}/git/commits/{found.oid}",
            **_commit_data(call, found),
            "comment_count": 0,
        },
        "author": None,
        "committer": None,
        "parents": [_commit_links(call, "commits", parent) for parent in found.all("parent")],
    }


def tag(call: Call, found: Parsed) -> Json:
    _, signature = split_tag_message(found.message)
    return {
        **pointer(call, "tag", found.oid),
        "node_id": found.oid,
        "tag": found.one("tag"),
        "message": found.message,
        "tagger": _person(found.one("tagger")),
        "object": {
            "type": found.one("type"),
            **pointer(call, found.one("type"), found.one("object")),
        },
        "verification": _verification(signature),
    }


def _commit_links(call: Call, resource: str, oid: str) -> Json:
    return {
        "sha": oid,
        "url": f"{call.api_url}/{resource}/{oid}",
        "html_url": f"{call.web_url}/commit/{oid}",
    }


def _commit_data(call: Call, found: Parsed) -> Json:
    signature = found.one(COMMIT_HEADERS[ObjectFormat.of(found.oid)]).replace("\n ", "\n")
    return {
        "author": _person(found.one("author")),
        "committer": _person(found.one("committer")),
        "message": found.message.rstrip("\n"),
        "tree": pointer(call, "tree", found.one("tree")),
        "verification": _verification(signature),
    }


def _verification(signature: str) -> Json:
    return {
        "verified": False,
        "reason": "unknown_key" if signature else "unsigned",
        "signature": signature or None,
        "payload": None,
        "verified_at": None,
    }


def _person(line: str) -> Json:
    name, email, at = identity_of(line)
    return {"name": name, "email": email, "date": timestamp(at)}
