"""Git objects as GitHub's JSON."""

import gzip
import time
from typing import Any
from urllib.parse import quote

import msgspec

from node.workers.git import FOLDER, LINK, SUBMODULE, Entry
from node.workers.identities import identity_of
from node.workers.objects.calls import Call, CallResult
from node.workers.objects.lookup import Parsed, valid

Json = dict[str, Any]

COMPRESSED_ABOVE = 256 * 1024
"""Answers above this size are kept in the node's memory only in compressed form."""


def result_of(content: object, **fields: Any) -> CallResult:
    body = content if isinstance(content, bytes) else msgspec.json.encode(content)
    large = len(body) > COMPRESSED_ABOVE
    return CallResult(gzip.compress(body, 1, mtime=0) if large else body, compressed=large, **fields)


def timestamp(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def escaped(path: str) -> str:
    return quote(path, errors="surrogateescape")


def type_of(mode: str) -> str:
    return "tree" if mode == FOLDER else "commit" if mode == SUBMODULE else "blob"


def pointer(call: Call, kind: str, oid: str) -> Json:
    return {"sha": oid, "url": f"{call.api_url}/git/{kind}s/{oid}"}


def ref(call: Call, name: str, kind: str, oid: str) -> Json:
    target = {"type": kind, **pointer(call, kind, oid)}
    return {"ref": name, "node_id": name, "url": f"{call.api_url}/git/{escaped(name)}", "object": target}


def content(call: Call, rev: str, entry: Entry) -> Json:
    path, rev = escaped(entry.path), escaped(rev)
    links = {
        "self": f"{call.api_url}/contents/{path}?ref={rev}",
        "git": None if entry.mode == SUBMODULE else pointer(call, type_of(entry.mode), entry.oid)["url"],
        "html": f"{call.web_url}/files/{rev}:{path}",
    }
    return {
        "type": {FOLDER: "dir", LINK: "symlink", SUBMODULE: "submodule"}.get(entry.mode, "file"),
        "name": valid(entry.name),
        "path": valid(entry.path),
        "sha": entry.oid,
        "size": entry.size,
        "url": links["self"],
        "git_url": links["git"],
        "html_url": links["html"],
        "download_url": f"{call.web_url}/raw/{rev}:{path}" if entry.is_file else None,
        "_links": links,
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
        "commit": {"url": f"{call.api_url}/git/commits/{found.oid}", **_commit_data(call, found), "comment_count": 0},
        "author": None,
        "committer": None,
        "parents": [_commit_links(call, "commits", parent) for parent in found.all("parent")],
    }


def tag(call: Call, found: Parsed) -> Json:
    return {
        **pointer(call, "tag", found.oid),
        "node_id": found.oid,
        "tag": found.one("tag"),
        "message": found.message,
        "tagger": _person(found.one("tagger")),
        "object": {"type": found.one("type"), **pointer(call, found.one("type"), found.one("object"))},
    }


def _commit_links(call: Call, resource: str, oid: str) -> Json:
    return {"sha": oid, "url": f"{call.api_url}/{resource}/{oid}", "html_url": f"{call.web_url}/commit/{oid}"}


def _commit_data(call: Call, found: Parsed) -> Json:
    signature = found.one("gpgsig").replace("\n ", "\n") or None
    reason = "unknown_key" if signature else "unsigned"
    return {
        "author": _person(found.one("author")),
        "committer": _person(found.one("committer")),
        "message": found.message.rstrip("\n"),
        "tree": pointer(call, "tree", found.one("tree")),
        "verification": {"verified": False, "reason": reason, "signature": signature, "payload": None, "verified_at": None},
    }


def _person(line: str) -> Json:
    name, email, at = identity_of(line)
    return {"name": name, "email": email, "date": timestamp(at)}
