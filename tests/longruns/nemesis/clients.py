"""An HTTP client that pushes in-memory packs, creates, deletes and reads. It records each request
as an ``Operation``.

Every operation has its own connection and is sent once, because an automatic retry would turn it
into two. A response that is not understood is ``UNKNOWN``. An explicit refusal is trusted, and the
checkers detect a refused write that took effect.
"""

import json
import re
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from io import BytesIO
from itertools import count
from typing import Any, Self
from uuid import uuid4

import aiohttp

from tests.longruns.nemesis.history import (
    History,
    Kind,
    Operation,
    Outcome,
    Post,
    Update,
    Value,
    refs,
)
from tests.support.regions.commits import format_of
from tests.support.regions.git_session import PUSH_CAPABILITIES, ls_refs
from tests.support.wire import PUSH_TYPE, bands_of, packets, push_body, report_of

TIMEOUT_S = 75.0
"""A client outwaits the 60 s for which a node may wait for slow voters."""
LOCAL = {"X-Gitquorum-Consistency": "local"}

_REMARK = re.compile(r"gitquorum: version (\d+) committed on \d+/\d+ \(quorum \d+\) tx (\S+)")
_TRANSACTION = re.compile(r"outcome unknown, transaction (\S+?);")


@dataclass(frozen=True, slots=True)
class ParsedResponse:
    """The parsed content of a response."""

    outcome: Outcome
    reason: str = ""
    version: int | None = None
    transaction: str | None = None
    value: Value = None
    renamed: str = ""


@dataclass
class Recorder:
    """Numbers and records the operations of all clients in a run."""

    history: History
    began_at: float = field(default_factory=time.monotonic)
    _numbers: count[int] = field(default_factory=lambda: count(1))
    odd: list[str] = field(default_factory=list)
    """Unexpected responses: those with status 500 and those that cannot be parsed."""
    authorization: Mapping[str, str] = field(default_factory=dict)
    """The Authorization header for all clients, if the cluster requires tokens."""

    def now(self) -> float:
        return time.monotonic() - self.began_at

    def add(
        self,
        client: str,
        kind: Kind,
        repository: str,
        node: int,
        start: float,
        told: ParsedResponse,
        via: str,
        updates: Iterable[Update] = (),
        to: str = "",
        sent_bytes: int = 0,
        posts: Iterable[Post] = (),
    ) -> Operation:
        operation = Operation(
            number=next(self._numbers),
            client=client,
            kind=kind,
            repository=repository,
            node=node,
            start=start,
            end=self.now(),
            outcome=told.outcome,
            updates=tuple(updates),
            value=told.value,
            version=told.version,
            transaction=told.transaction,
            reason=told.reason[:300],
            via=via,
            to=to,
            renamed=told.renamed,
            sent_bytes=sent_bytes,
            posts=tuple(posts),
        )
        self.history.add(operation)
        return operation


class Client:
    """One client. ``urls`` maps node numbers to their URLs."""

    def __init__(self, name: str, urls: Mapping[int, str], recorder: Recorder) -> None:
        self.name = name
        self._urls = urls
        self._recorder = recorder
        self._pushes = 0
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(force_close=True, limit=0),
            timeout=aiohttp.ClientTimeout(total=TIMEOUT_S),
            headers=recorder.authorization,
        )
        # By default aiohttp retries a DELETE if the connection breaks. If the retry is refused, the
        # request looks unsent.
        self._session._retry_connection = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._session.close()

    async def create(self, node: int, repository: str) -> Operation:
        """Creates a repository.
        On an odd-numbered node, omits the object format, so that the first push determines it."""
        body = {"repo_id": repository} | (
            {} if node % 2 else {"object_format": format_of(repository).value}
        )
        path = "/repos?reuse_name=true"
        return await self._do(Kind.CREATE, repository, node, "POST", path, _of_rest, json=body)

    async def delete(self, node: int, repository: str) -> Operation:
        return await self._do(
            Kind.DELETE, repository, node, "DELETE", f"/repos/{repository}", _of_rest
        )

    async def rename(self, node: int, repository: str, to: str) -> Operation:
        path = f"/repos/{repository}/rename?reuse_name=true"
        return await self._do(
            Kind.RENAME, repository, node, "POST", path, _of_rename, to=to, json={"to": to}
        )

    async def push(
        self, node: int, repository: str, updates: tuple[Update, ...], pack: bytes
    ) -> Operation:
        """Pushes ``updates`` atomically. If no pack is given, all updates must be deletions.

        Two clients may send the same deletion with the same credential. A session ID keeps the
        later one from counting as a repeat (D2). Every second push lists the refs first, as git
        does, so that the node prepares for it (C13).
        """
        self._pushes += 1
        capabilities = f"{PUSH_CAPABILITIES} session-id={uuid4().hex}"
        body = push_body([(each.old, each.new, each.ref) for each in updates], pack, capabilities)
        start = self._recorder.now()
        if self._pushes % 2 == 0:
            problem = await self._list_refs(node, repository)
            if problem:
                told = ParsedResponse(Outcome.UNSENT, f"the refs were not listed: {problem}")
                return self._recorder.add(
                    self.name, Kind.PUSH, repository, node, start, told, "raw", updates
                )
        path = f"/{repository}.git/git-receive-pack"
        headers = {"Content-Type": PUSH_TYPE}
        return await self._do(
            Kind.PUSH,
            repository,
            node,
            "POST",
            path,
            _of_push,
            via="raw",
            updates=updates,
            data=body,
            headers=headers,
        )

    async def _list_refs(self, node: int, repository: str) -> str:
        """Asks for the refs to push to. Returns the reason for a failure, or an empty string."""
        url = f"{self._urls[node]}/{repository}.git/info/refs?service=git-receive-pack"
        try:
            async with self._session.get(url) as answer:
                listed = await answer.read()
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            return f"{type(error).__name__}: {error}"
        problem = "" if answer.ok else refusal_of(answer.status, listed).reason
        if answer.status == 500:
            self._recorder.odd.append(f"node-{node} GET {url}: {problem}")
        return problem

    async def read(
        self, node: int, repository: str, *, raw: bool = False, local: bool = False
    ) -> Operation:
        """Reads all refs through REST, or with ``raw`` through git's protocol."""
        kind, headers = (Kind.LOCAL_READ, LOCAL) if local else (Kind.READ, {})
        if not raw:
            path = f"/repos/{repository}/refs?limit=1000"
            return await self._do(kind, repository, node, "GET", path, _of_refs, headers=headers)
        return await self._do(
            kind,
            repository,
            node,
            "POST",
            f"/{repository}.git/git-upload-pack",
            _of_ls_refs,
            via="raw",
            data=ls_refs(repository),
            headers={
                "Content-Type": "application/x-git-upload-pack-request",
                "Git-Protocol": "version=2",
                **headers,
            },
        )

    async def _do(
        self,
        kind: Kind,
        repository: str,
        node: int,
        method: str,
        path: str,
        understand: Callable[[int, Mapping[str, str], bytes], ParsedResponse],
        *,
        via: str = "rest",
        updates: tuple[Update, ...] = (),
        to: str = "",
        data: bytes = b"",
        **request: Any,
    ) -> Operation:
        start = self._recorder.now()
        if data:
            # aiohttp warns about a large body that is passed as bytes.
            request["data"] = BytesIO(data)
        try:
            async with self._session.request(method, self._urls[node] + path, **request) as answer:
                body = await answer.read()
                told = understand(answer.status, answer.headers, body)
                if answer.status == 500:
                    self._recorder.odd.append(f"node-{node} {method} {path}: {body[:300]!r}")
        except aiohttp.ClientConnectorError as error:
            told = ParsedResponse(Outcome.UNSENT, str(error))
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            told = ParsedResponse(Outcome.UNKNOWN, f"{type(error).__name__}: {error}")
        except (AssertionError, ValueError, KeyError) as error:
            told = ParsedResponse(Outcome.UNKNOWN, f"not understood: {error!r}")
            self._recorder.odd.append(f"node-{node} {method} {path}: {error!r}")
        return self._recorder.add(
            self.name, kind, repository, node, start, told, via, updates, to, len(data)
        )


def refusal_of(status: int, data: bytes) -> ParsedResponse:
    """Interprets a problem document.
    Storage failures and internal errors leave the outcome unknown."""
    try:
        document = json.loads(data)
    except ValueError:
        return ParsedResponse(Outcome.UNKNOWN, f"{status} {data[:200]!r}")
    kind = str(document.get("type", "")).rpartition("/")[2]
    reason = f"{status} {kind}: {document.get('detail', '')}"
    if kind == "quorum-not-reached":
        return ParsedResponse(Outcome.ABORTED, reason, transaction=document.get("transaction_id"))
    if status >= 500 and kind not in ("not-ready", "busy", "read-unavailable", "access-unknown"):
        return ParsedResponse(Outcome.UNKNOWN, reason)
    return ParsedResponse(Outcome.REJECTED, reason)


def _of_rest(status: int, headers: Mapping[str, str], data: bytes) -> ParsedResponse:
    if status in (200, 201):
        body = json.loads(data)
        return ParsedResponse(Outcome.COMMITTED, "", body["version"], body["transaction_id"])
    if status == 202:
        return ParsedResponse(
            Outcome.UNKNOWN, "202", transaction=json.loads(data)["transaction_id"]
        )
    return refusal_of(status, data)


def _of_rename(status: int, headers: Mapping[str, str], data: bytes) -> ParsedResponse:
    if status == 200:
        return ParsedResponse(Outcome.COMMITTED, renamed=json.loads(data)["id"])
    return (
        ParsedResponse(Outcome.UNKNOWN, f"202 {data[:250]!r}")
        if status == 202
        else refusal_of(status, data)
    )


def _of_push(status: int, headers: Mapping[str, str], data: bytes) -> ParsedResponse:
    if status != 200:
        return refusal_of(status, data)
    bands = bands_of(data)
    if b"outcome unknown" in (remarks := bands[2] + bands[3]):
        return told_refused(remarks.decode())
    report = report_of(data)
    assert report.refs, "the report names no ref"
    reasons = sorted({reason for reason in report.refs.values() if reason != "ok"})
    if not reasons:
        return told_committed(report.remote)
    return told_refused(" | ".join([*reasons, *([report.unpack] if report.unpack != "ok" else [])]))


def told_committed(remote: str) -> ParsedResponse:
    found = _REMARK.search(remote)
    return (
        ParsedResponse(Outcome.COMMITTED, "", int(found[1]), found[2])
        if found
        else ParsedResponse(Outcome.COMMITTED, "no remark")
    )


def told_refused(reason: str) -> ParsedResponse:
    """Derives the outcome of a refused push from the reason that the node gave."""
    if "outcome unknown" in reason:
        found = _TRANSACTION.search(reason)
        return ParsedResponse(Outcome.UNKNOWN, reason, transaction=found[1] if found else None)
    if "quorum not reach" in reason:
        return ParsedResponse(Outcome.ABORTED, reason)
    return ParsedResponse(Outcome.REJECTED, reason)


def _of_refs(status: int, headers: Mapping[str, str], data: bytes) -> ParsedResponse:
    if status != 200:
        return _not_read(status, data)
    body = json.loads(data)
    assert body["next"] is None, "a ref table of one page"
    assert body["version"] == int(headers["X-Gitquorum-Version"])
    return ParsedResponse(
        Outcome.COMMITTED,
        "",
        body["version"],
        value=refs((each["name"], each["oid"]) for each in body["refs"]),
    )


def _of_ls_refs(status: int, headers: Mapping[str, str], data: bytes) -> ParsedResponse:
    if status != 200:
        return _not_read(status, data)
    pairs = (line.decode().split()[:2] for line in packets(data))
    value = refs((ref, oid) for oid, ref in pairs if ref != "HEAD")
    return ParsedResponse(Outcome.COMMITTED, "", int(headers["X-Gitquorum-Version"]), value=value)


def _not_read(status: int, data: bytes) -> ParsedResponse:
    """Interprets a read's error response.
    A 404 for an absent repository counts as a successful read; other errors do not."""
    told = refusal_of(status, data)
    if status == 404 and "repository-absent" in told.reason:
        return ParsedResponse(Outcome.COMMITTED, told.reason)
    return told
