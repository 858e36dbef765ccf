"""The ``locks`` endpoints, which record who is editing which path.

Reference: https://github.com/git-lfs/git-lfs/blob/main/docs/api/locking.md
"""

import heapq
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from operator import attrgetter
from typing import Any
from urllib.parse import parse_qsl

import msgspec

from api.lfs.call import Call
from api.lfs.problems import lfs_problem
from api.problems import problem
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.lfs import Lock
from node.records.access.rules import Right, owns_lock

PAGE = 1000


class _LockRequest(msgspec.Struct, frozen=True):
    path: str
    ref: Any = None
    """The client's branch, as ``{"name": "refs/heads/main"}``. Any other value is ignored."""

    @property
    def branch(self) -> str:
        return str(self.ref.get("name", "")) if isinstance(self.ref, dict) else ""


class _Unlock(msgspec.Struct, frozen=True):
    force: bool = False


class _Page(msgspec.Struct, frozen=True):
    cursor: str = ""
    limit: int = 0
    path: str = ""
    id: str = ""


async def lock(call: Call) -> None:
    await call.admit(Right.WRITE)
    asked = await call.json(_LockRequest)
    await call.newest_register()
    outcome, found = await call.service.locks.lock(
        call.name, asked.path, by=call.by, branch=asked.branch
    )
    if outcome.kind is OutcomeKind.REJECTED and found is not None:
        message = f"{call.service.locks.holder_of(found)} has locked it"
        if found.path != asked.path:
            message += f" as {found.path}"
        await call.answer({"lock": _shown(call, found), "message": message}, HTTPStatus.CONFLICT)
        return
    call.committed(outcome)
    await call.answer({"lock": found and _shown(call, found)}, HTTPStatus.CREATED)


async def unlock(call: Call, number: str) -> None:
    await call.admit(Right.WRITE)
    force = (await call.json(_Unlock)).force
    register = await call.newest_register()
    found = next((each for each in register.locks.values() if each.id == number), None)
    if found is None:
        raise lfs_problem("lock-absent")

    outcome = await call.service.locks.unlock(call.name, found, by=call.by, force=force)
    if outcome.kind is OutcomeKind.REJECTED:
        raise lfs_problem("lock-absent")
    call.committed(outcome)
    await call.answer({"lock": _shown(call, found)})


async def index(call: Call) -> None:
    """Lists locks. Locks reveal user names, so they are hidden from anonymous users, even in a
    public repository."""
    await call.admit(Right.READ, "locks")
    try:
        query = parse_qsl(call.exchange.scope["query_string"].decode(), max_num_fields=16)
        asked = msgspec.convert(dict(query), _Page, strict=False)
    except (ValueError, msgspec.ValidationError) as error:
        raise problem("invalid-request", "invalid query string") from error

    register = await call.register()
    locks, following = _page(register.locks.values(), asked)
    await call.answer({"locks": [_shown(call, each) for each in locks], **following})


async def verify(call: Call) -> None:
    """Lists the caller's and other users' locks before a push.
    A 404 or 501 makes git-lfs disable this check in the clone."""
    who = await call.admit(Right.PROPOSE)
    asked = await call.json(_Page)
    register = await call.newest_register()
    locks, following = _page(register.locks.values(), asked)

    is_ours = partial(owns_lock, call.service.access.state, who)
    ours = [_shown(call, each) for each in locks if is_ours(each.holder)]
    theirs = [_shown(call, each) for each in locks if not is_ours(each.holder)]
    await call.answer({"ours": ours, "theirs": theirs, **following})


def _page(locks: Iterable[Lock], asked: _Page) -> tuple[list[Lock], dict[str, str]]:
    limit = asked.limit if 0 < asked.limit < PAGE else PAGE
    fitting = (
        each
        for each in locks
        if each.path > asked.cursor and asked.path in ("", each.path) and asked.id in ("", each.id)
    )
    found = heapq.nsmallest(limit + 1, fitting, key=attrgetter("path"))
    following = {"next_cursor": found[limit - 1].path} if len(found) > limit else {}
    return found[:limit], following


def _shown(call: Call, lock: Lock) -> dict[str, Any]:
    at = datetime.fromtimestamp(lock.at_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return {
        "id": lock.id,
        "path": lock.path,
        "locked_at": at,
        "owner": {"name": call.service.locks.holder_of(lock)},
    }
