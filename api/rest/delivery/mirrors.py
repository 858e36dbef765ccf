"""``/-/push-mirrors``: push mirrors over REST. No response contains a target's token."""

from typing import Annotated

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import ANYBODY, by
from api.rest.access.records import changed_answer, not_committed
from api.rest.answers import answer, at, link_to_cursor
from api.rest.bodies import read_json
from api.rest.delivery.hooks import NAMED_PROBLEMS, HookName, Refs, Repos
from api.rest.openapi import READ_PROBLEMS, described, documented
from api.rest.parameters import Cursor, Limit, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.access import AccessChanged
from node.common.answers.mirrors import (
    MirrorConflictShown,
    MirrorList,
    MirrorMade,
    MirrorProblemShown,
    MirrorShown,
)
from node.common.answers.outcomes import Unsettled
from node.protocol.model.ids import ZERO_OID
from node.records.access.hooks.hooks import OVERWRITES_MAX, URL_LENGTH_MAX, ConflictId
from node.records.access.hooks.mirrors import TOKEN_BYTES_MAX
from node.service.hooks.mirror_states import MirrorProblem, MirrorState
from node.service.hooks.mirrors import PAGE

MirrorPath = Annotated[str, Path(description="The mirror's name.", examples=["github"])]
Repository = Annotated[
    str,
    Query(max_length=200, description="Only the mirrors that cover this repository, on one page."),
]
_Token = Annotated[
    str,
    msgspec.Meta(max_length=TOKEN_BYTES_MAX),
    described("A token of the other host that may push. It is never returned."),
]


class AddMirror(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    name: HookName
    url: Annotated[
        str,
        described(
            "Its origin has to be in mirror_targets. In its path, {owner} and {name} stand for "
            "the parts of each repository's name. It may have a user name, but no password.",
            maxLength=URL_LENGTH_MAX,
        ),
    ]
    repos: Repos
    token: _Token
    refs: Annotated[
        Refs, described("The only branches and tags that are sent, such as refs/tags/v*.")
    ] = ()


class SetMirrorToken(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    token: _Token


class OverwriteConflicts(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    conflicts: Annotated[
        tuple[ConflictId, ...],
        msgspec.Meta(min_length=1, max_length=OVERWRITES_MAX),
        described("The IDs of conflicts, from the mirror's problems."),
    ]


class MirrorRoutes(ServiceRoutes):
    """The service checks the caller's rights, which are the same as for a hook."""

    tag = "hooks"

    @route("GET", "/-/push-mirrors", ANYBODY)
    @documented("listMirrors", {200: MirrorList}, ("bad-name", *READ_PROBLEMS), headers=("Link",))
    async def index(
        self,
        request: Request,
        repository: Repository = "",
        cursor: Cursor = None,
        limit: Limit = PAGE,
    ) -> Response:
        """List the push mirrors of the repositories and owners that the caller administers, with
        their state. A page may be empty."""
        states = await self._service.mirrors.states(
            by(request), repository, read_cursor(cursor), limit
        )
        following = states.next and write_cursor(states.next)
        headers = link_to_cursor(request, following, limit=limit)
        mirrors = [shown_mirror(state) for state in states]
        return answer(MirrorList(mirrors=mirrors, next=following), headers=headers)

    @route("GET", "/-/push-mirrors/{mirror}", ANYBODY)
    @documented("getMirror", {200: MirrorShown}, NAMED_PROBLEMS)
    async def show(self, request: Request, mirror: MirrorPath) -> Response:
        """Show a push mirror and its state."""
        return answer(shown_mirror(await self._service.mirrors.state(by(request), mirror)))

    @route("POST", "/-/push-mirrors", ANYBODY)
    @documented(
        "addMirror",
        {201: MirrorMade, 202: Unsettled},
        ("bad-name", "bad-record", "hook-exists", "repository-absent", "read-unavailable"),
        body=AddMirror,
        example={
            "name": "github",
            "url": "https://github.com/alice/{name}.git",
            "repos": ["alice/*"],
            "token": "TOKEN",
        },
    )
    async def add(self, request: Request) -> Response:
        """Add a push mirror. The target of each repository that it names must exist, and accept the
        token. The first copy follows in the background."""
        wish = await read_json(request, AddMirror, self._config)
        hook, outcome = await self._service.mirrors.add(
            by(request), wish.name, wish.url, wish.repos, wish.token, wish.refs
        )
        made = MirrorMade(name=wish.name, url=hook.url, repos=list(hook.repos))
        return not_committed(outcome) or answer(made, 201)

    @route("DELETE", "/-/push-mirrors/{mirror}", ANYBODY)
    @documented(
        "removeMirror", {200: AccessChanged, 202: Unsettled}, ("bad-record", *NAMED_PROBLEMS)
    )
    async def remove(self, request: Request, mirror: MirrorPath) -> Response:
        """Remove a push mirror from the repositories that the caller administers.
        Nothing is deleted at the target."""
        return changed_answer(await self._service.mirrors.remove(by(request), mirror))

    @route("PUT", "/-/push-mirrors/{mirror}/token", ANYBODY)
    @documented(
        "setMirrorToken",
        {200: AccessChanged, 202: Unsettled},
        ("bad-record", *NAMED_PROBLEMS),
        body=SetMirrorToken,
        example={"token": "TOKEN"},
    )
    async def set_token(self, request: Request, mirror: MirrorPath) -> Response:
        """Replace a push mirror's token, unless the targets refuse the new one."""
        wish = await read_json(request, SetMirrorToken, self._config)
        outcome = await self._service.mirrors.set_token(by(request), mirror, wish.token)
        return changed_answer(outcome)

    @route("POST", "/-/push-mirrors/{mirror}/overwrite", ANYBODY)
    @documented(
        "overwriteMirror",
        {200: AccessChanged, 202: Unsettled},
        ("bad-record", *NAMED_PROBLEMS),
        body=OverwriteConflicts,
        example={"conflicts": ["5b8e01c7d2a4f9635b8e"]},
    )
    async def overwrite(self, request: Request, mirror: MirrorPath) -> Response:
        """Let a push mirror overwrite refs that somebody else has moved. A ref that has moved again
        since it was reported is left alone."""
        wish = await read_json(request, OverwriteConflicts, self._config)
        outcome = await self._service.mirrors.overwrite(by(request), mirror, wish.conflicts)
        return changed_answer(outcome)

    @route("POST", "/-/push-mirrors/{mirror}/retry", ANYBODY)
    @documented(
        "retryMirror", {200: AccessChanged, 202: Unsettled}, ("bad-record", *NAMED_PROBLEMS)
    )
    async def retry(self, request: Request, mirror: MirrorPath) -> Response:
        """Make a push mirror try at once whatever has failed. A paused mirror stays paused."""
        return changed_answer(await self._service.mirrors.retry(by(request), mirror))

    @route("POST", "/-/push-mirrors/{mirror}/resume", ANYBODY)
    @documented(
        "resumeMirror", {200: AccessChanged, 202: Unsettled}, ("bad-record", *NAMED_PROBLEMS)
    )
    async def resume(self, request: Request, mirror: MirrorPath) -> Response:
        """Resume a push mirror after a restore or a rollback. It overwrites nothing that only
        the target has."""
        return changed_answer(await self._service.mirrors.resume(by(request), mirror))


def shown_mirror(state: MirrorState) -> MirrorShown:
    hook = state.hook
    return MirrorShown(
        name=state.name,
        url=hook.url,
        repos=list(hook.repos),
        trashed=list(hook.trashed),
        transferred=list(state.transferred),
        refs=list(hook.refs),
        by=hook.by,
        since=at(hook.since),
        state=state.state,
        waiting=state.waiting,
        lag_s=round(state.lag_s, 1),
        problems=[_problem(each) for each in state.problems],
    )


def _problem(problem: MirrorProblem) -> MirrorProblemShown:
    conflicts = [
        MirrorConflictShown(
            id=each.id, ref=each.ref, oid=None if each.oid == ZERO_OID else each.oid
        )
        for each in problem.conflicts
    ]
    return MirrorProblemShown(
        repository=problem.repository, code=problem.code, detail=problem.text, conflicts=conflicts
    )
