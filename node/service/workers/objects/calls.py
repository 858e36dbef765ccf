"""Defines the worker jobs for REST requests, their result type, and the request bodies."""

import json
from datetime import datetime
from typing import Annotated, ClassVar, Literal

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from node.protocol.model.object_format import OID_PATTERN
from node.service.workers.jobs import LIMITS, PARTIAL_CACHE_S, IndexPlace, Job, Result

TOO_LARGE = f"This request exceeds the limits on time or size ({LIMITS}). Use git instead."
FILES_MAX = 10_000
"""The maximum number of files in one commit or tree request."""

Sha = Annotated[str, Meta(pattern=rf"^{OID_PATTERN}\Z")]
Message = Annotated[str, Meta(max_length=256 * 1024, pattern=r"^[^\x00]*\Z")]
Encoding = Literal["utf-8", "utf8", "UTF-8", "base64"]


class Refused(Exception):
    """The input is invalid. ``problem`` is one of the problem kinds in ``api/problems.py``."""

    def __init__(self, message: str, problem: str = "invalid-request") -> None:
        super().__init__(message)
        self.problem = problem


class CallResult(Result):
    """A REST response.
    The result of a write also contains a pack, which the node must push before it responds."""

    body: bytes = b""
    compressed: bool = False
    """Whether ``body`` is gzipped."""
    status: int = 200
    total: int | None = 0
    """The total number of items on all pages.
    ``None`` means that more items follow but were not counted."""
    oid: str = ""
    """The id of the main object that a write created.
    If ``raw`` is set, it is the id of the blob to stream."""
    raw: bool = False
    size_bytes: int = 0
    charset: str = ""
    pack: bytes = b""
    problem: str = ""
    """The kind of problem, if the request was refused. ``detail`` contains the reason."""
    detail: str = ""


class Call(Job[CallResult], frozen=True, kw_only=True):
    """One operation of GitHub's API, and its parameters."""

    result_type: ClassVar = CallResult
    operation: str
    api_url: str
    web_url: str
    """The repository's URL in the web UI. ``api_url`` is its URL in the API."""
    own_urls: tuple[str, ...] = ()
    """The cluster's base URLs, used to recognize submodules hosted on this cluster."""
    media: str = ""
    base: str = ""
    base_oid: str = ""
    page: int = 1
    """The page number. For a comparison, 0 selects the newest commits."""
    per_page: int = 30
    filters: tuple[str, ...] = ()
    """Options for ``git rev-list``, checked by the node."""
    recursive: bool = False
    refs: tuple[tuple[str, str], ...] = ()
    body: bytes = b""
    login: str = ""
    email: str = ""
    """This and ``login`` are the default author."""

    @property
    def walk(self) -> str:
        walks = {"compare": True, "log": bool(self.path or self.filters)}
        return self.operation if walks.get(self.operation) else ""

    def too_large(self) -> CallResult:
        return CallResult(problem="invalid-request", detail=TOO_LARGE, cache_s=0)


class Search(Job[CallResult], frozen=True, kw_only=True):
    result_type: ClassVar = CallResult
    query: str
    regex: bool
    ignore_case: bool
    matches_max: int
    index: IndexPlace | None = None

    @property
    def walk(self) -> str:
        return "find"

    def too_large(self) -> CallResult:
        return CallResult(problem="invalid-request", detail=TOO_LARGE, cache_s=PARTIAL_CACHE_S)


def decoded[Body](body: bytes, shape: type[Body]) -> Body:
    """Raises ``Refused`` if the body is not valid JSON or does not match ``shape``."""
    try:
        return msgspec.json.decode(body or b"{}", type=shape)
    except msgspec.ValidationError as error:
        raise Refused(f"Invalid request: {error}.") from error
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused(f"Problems parsing JSON: {error}.", "malformed-json") from error


def check_unique_fields(body: bytes) -> None:
    """Raises ``Refused`` if the body has a duplicate field.
    The rest of the native API also rejects duplicates."""

    def check(pairs: list[tuple[str, object]]) -> None:
        if len(dict(pairs)) != len(pairs):
            raise Refused("The JSON body has a duplicate field.")

    try:
        json.loads(body, object_pairs_hook=check)
    except (ValueError, RecursionError) as error:
        # ``decoded`` misses errors in the fields that it skips.
        raise Refused(f"Problems parsing JSON: {error}.", "malformed-json") from error


class Person(Struct):
    name: Annotated[str, Meta(max_length=256, pattern=r"^[^<>\x00-\x1f]+\Z")]
    email: Annotated[str, Meta(max_length=256, pattern=r"^[^<>\x00-\x1f]*\Z")]
    date: datetime | None = None


class Authored(Struct, kw_only=True):
    message: Message
    author: Person | None = None
    committer: Person | None = None


class PutFile(Authored):
    content: str
    sha: str | None = None


class DeleteFile(Authored):
    sha: str


class NewBlob(Struct):
    content: str
    encoding: Encoding = "utf-8"


class TreeEntry(Struct):
    path: str
    mode: Literal["100644", "100755", "120000", "160000", "040000", "40000"] = "100644"
    sha: Sha | UnsetType | None = UNSET
    """The object id. ``None`` deletes the entry."""
    content: str | None = None


class NewTree(Struct):
    tree: Annotated[list[TreeEntry], Meta(max_length=FILES_MAX)]


class NewCommit(Authored):
    tree: Sha
    parents: Annotated[list[Sha], Meta(max_length=100)] = []
    signature: Message | None = None


class NewTag(Struct):
    tag: str
    message: Message
    object: Sha
    type: Literal["commit", "tree", "blob", "tag"]
    tagger: Person | None = None


class NewMerge(Struct):
    base: str
    head: str
    commit_message: Message | None = None


class FileChange(Struct, forbid_unknown_fields=True):
    """A change to one file. If content is null, the file or folder is deleted.
    If mode is omitted, the mode is unchanged."""

    path: str
    content: str | None
    encoding: Literal["utf-8", "base64"] = "utf-8"
    mode: Literal["100644", "100755", "120000"] | None = None


class CommitTarget(Struct, kw_only=True):
    """The part of ``CommitFiles`` that the node reads."""

    branch: Annotated[str, Meta(min_length=1)] | None = None
    expected_head: Sha | UnsetType | None = UNSET
    base: str | None = None


class CommitFiles(CommitTarget, forbid_unknown_fields=True):
    """If expected_head is given, the branch must point to it; null means the branch must be new.
    New branches start at base."""

    message: Message
    files: Annotated[list[FileChange], Meta(min_length=1, max_length=FILES_MAX)]
    author: Person | None = None
    committer: Person | None = None
