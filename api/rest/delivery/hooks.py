"""``/hooks``: webhooks over REST. Responses omit the path of a hook's URL, which may be secret."""

from typing import Annotated, Literal

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import ANYBODY, Served, by
from api.rest.access.records import changed_answer, not_committed
from api.rest.answers import answer, at, link_to_cursor
from api.rest.bodies import read_json
from api.rest.openapi import READ_PROBLEMS, described, documented
from api.rest.parameters import Cursor, Limit, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.access import AccessChanged
from node.common.answers.hooks import HookList, HookMade, HookShown, HookTested
from node.common.answers.outcomes import Unsettled
from node.protocol.model.reasons import code_of
from node.records.access.hooks.hook_events import EVENTS, PUSH, SentEventName
from node.records.access.hooks.hooks import PATTERNS_MAX, URL_LENGTH_MAX
from node.records.access.protection.ref_patterns import LIMIT_PATTERNS_MAX
from node.service.hooks.webhook_states import HookState
from node.service.hooks.webhooks import PAGE

NAMED_PROBLEMS = ("bad-name", "hook-absent", "no-such-path", *READ_PROBLEMS)
"""The problem types of a route that names a hook or a push mirror."""

HookPath = Annotated[str, Path(description="The hook's name.", examples=["ci"])]
Repository = Annotated[
    str,
    Query(max_length=200, description="Only the hooks that cover this repository, on one page."),
]


HookName = Annotated[str, described(pattern="^[a-z0-9][a-z0-9._-]{0,63}$")]
Repos = Annotated[
    tuple[str, ...],
    msgspec.Meta(min_length=1, max_length=PATTERNS_MAX),
    described("acme/web, acme/* or *, in lower case. The caller needs admin on each."),
]
Refs = Annotated[tuple[str, ...], msgspec.Meta(max_length=LIMIT_PATTERNS_MAX)]


class AddHook(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    name: HookName
    url: Annotated[
        str, described("Its origin has to be in hook_targets.", maxLength=URL_LENGTH_MAX)
    ]
    repos: Repos
    format: Annotated[
        Literal["gitquorum", "github", "slack"],
        described("The payload format. Default: gitquorum."),
    ] = "gitquorum"
    refs: Annotated[
        Refs,
        described(
            "The only refs that are reported, such as refs/heads/main or refs/tags/v*. "
            "For a pull request, its base counts. Default: all."
        ),
    ] = ()
    events: Annotated[
        tuple[SentEventName, ...],
        msgspec.Meta(min_length=1),
        described("The events to send, in any format. Default: push."),
    ] = (PUSH,)


class HookRoutes(ServiceRoutes):
    """The service checks the caller's rights, which depend on a hook's repositories."""

    tag = "hooks"

    # The answer shows whether this node's hook.key works.
    @route("GET", "/hooks", ANYBODY, Served.BY_THIS_NODE)
    @documented("listHooks", {200: HookList}, ("bad-name", *READ_PROBLEMS), headers=("Link",))
    async def show(
        self,
        request: Request,
        repository: Repository = "",
        cursor: Cursor = None,
        limit: Limit = PAGE,
    ) -> Response:
        """List the hooks of the repositories and owners that the caller administers, with their
        status. A page may be empty."""
        states = await self._service.hooks.states(
            by(request), repository, read_cursor(cursor), limit
        )
        following = states.next and write_cursor(states.next)
        headers = link_to_cursor(request, following, limit=limit)
        hooks = [shown_hook(state) for state in states]
        return answer(HookList(hooks=hooks, next=following), headers=headers)

    @route("POST", "/hooks", ANYBODY)  # rights depend on the repositories in the body
    @documented(
        "addHook",
        {201: HookMade, 202: Unsettled},
        ("bad-name", "bad-record", "hook-exists", "repository-absent", "read-unavailable"),
        body=AddHook,
        example={"name": "ci", "url": "https://ci.example.org/git-events", "repos": ["alice/*"]},
    )
    async def add(self, request: Request) -> Response:
        """Add a hook. Its signing secret is shown only in this response."""
        wish = await read_json(request, AddHook, self._config)
        format_ = None if wish.format == "gitquorum" else wish.format
        made = await self._service.hooks.add(
            by(request),
            wish.name,
            wish.url,
            wish.repos,
            format_,
            events=wish.events,
            refs=wish.refs,
        )
        refused = not_committed(made.outcome)
        if refused:
            return refused
        shown = HookMade(
            name=wish.name, target=made.hook.target, repos=list(made.hook.repos), secret=made.secret
        )
        return answer(shown, 201)

    @route("DELETE", "/hooks/{hook}", ANYBODY)
    @documented("removeHook", {200: AccessChanged, 202: Unsettled}, ("bad-record", *NAMED_PROBLEMS))
    async def remove(self, request: Request, hook: HookPath) -> Response:
        """Remove a hook from the repositories that the caller administers.
        Pending events are discarded."""
        outcome = await self._service.hooks.remove(by(request), hook)
        return changed_answer(outcome)

    @route("POST", "/hooks/{hook}/adopt", ANYBODY)
    @documented("adoptHook", {200: AccessChanged, 202: Unsettled}, ("bad-record", *NAMED_PROBLEMS))
    async def adopt(self, request: Request, hook: HookPath) -> Response:
        """Take over a hook from its creator.
        It then belongs to its repositories, all of which the caller must administer."""
        outcome = await self._service.hooks.adopt(by(request), hook)
        return changed_answer(outcome)

    # The answer shows whether this node's hook.key works.
    @route("POST", "/hooks/{hook}/test", ANYBODY, Served.BY_THIS_NODE)
    @documented("testHook", {200: HookTested}, ("bad-record", *NAMED_PROBLEMS))
    async def test(self, request: Request, hook: HookPath) -> Response:
        """Send a test event from this node, and wait up to 10 s for the receiver."""
        reception = await self._service.hooks.test(by(request), hook)
        return answer(
            HookTested(
                name=hook,
                ok=reception.ok,
                status=reception.status or None,
                detail=reception.summary,
            )
        )


def shown_hook(state: HookState) -> HookShown:
    hook = state.hook
    return HookShown(
        name=state.name,
        target=hook.target,
        repos=list(hook.repos),
        trashed=list(hook.trashed),
        transferred=list(state.transferred),
        refs=list(hook.refs),
        events=[each for each in EVENTS if each in hook.events],
        owned=bool(hook.owned),
        stopped=state.stopped,
        format=hook.format or "gitquorum",
        chosen_secret=bool(hook.secret),
        active=hook.active,
        by=hook.by,
        since=at(hook.since),
        waiting=state.waiting,
        waited_s=round(state.waited_s, 1),
        problem=state.problem,
        code=code_of(state.problem) or "",
    )
