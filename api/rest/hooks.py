"""``/hooks``: webhooks over REST. Responses omit the path of a hook's URL, which may be secret."""

from typing import Annotated, Literal

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import by
from api.rest.access import changed_answer, not_committed
from api.rest.answers import TaggedRoute, answer, at, link_next
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.parameters import Cursor, Limit, read_cursor, write_cursor
from api.rest.router import RestRouter
from node.common.answers.access import AccessChanged
from node.common.answers.hooks import HookList, HookMade, HookShown, HookTested
from node.common.answers.outcomes import Unsettled
from node.config import Config
from node.protocol.model.reasons import code_of
from node.records.access.hooks.hook_events import EVENTS, PUSH, SentEventName
from node.records.access.hooks.hooks import PATTERNS_MAX, URL_LENGTH_MAX
from node.records.access.protection.ref_patterns import LIMIT_PATTERNS_MAX
from node.service.facade import Service
from node.service.hooks.webhook_states import HookState
from node.service.hooks.webhooks import PAGE

NAME_PATTERN = "^[a-z0-9][a-z0-9._-]{0,63}$"

HookPath = Annotated[str, Path(description="The hook's name.", examples=["ci"])]
Repository = Annotated[
    str,
    Query(max_length=200, description="Only the hooks that cover this repository, on one page."),
]


class _HookBody(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    name: str
    url: str
    repos: Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=PATTERNS_MAX)]
    format: Literal["gitquorum", "github", "slack"] = "gitquorum"
    refs: Annotated[tuple[str, ...], msgspec.Meta(max_length=LIMIT_PATTERNS_MAX)] = ()
    events: Annotated[tuple[SentEventName, ...], msgspec.Meta(min_length=1)] = (PUSH,)


HOOK_PROPERTIES: dict[str, dict[str, object]] = {
    "name": {"type": "string", "pattern": NAME_PATTERN},
    "url": {
        "type": "string",
        "maxLength": URL_LENGTH_MAX,
        "description": "Its origin has to be in hook_targets.",
    },
    "repos": {
        "type": "array",
        "items": {"type": "string"},
        "minItems": 1,
        "maxItems": PATTERNS_MAX,
        "description": "acme/web, acme/* or *, in lower case. The caller needs admin on each.",
    },
    "format": {
        "enum": ["gitquorum", "github", "slack"],
        "description": "The payload format. Default: gitquorum.",
    },
    "refs": {
        "type": "array",
        "items": {"type": "string"},
        "maxItems": LIMIT_PATTERNS_MAX,
        "description": (
            "The only refs that are reported, such as refs/heads/main or refs/tags/v*. "
            "For a pull request, its base counts. Default: all."
        ),
    },
    "events": {
        "type": "array",
        "items": {"enum": list(EVENTS)},
        "minItems": 1,
        "description": "The events to send, in any format. Default: push.",
    },
}
HOOK_BODY = {
    "title": "AddHook",
    "type": "object",
    "additionalProperties": False,
    "required": ["name", "url", "repos"],
    "properties": HOOK_PROPERTIES,
    "example": {"name": "ci", "url": "https://ci.example.org/git-events", "repos": ["alice/*"]},
}


class HookRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["hooks"], route_class=TaggedRoute)
        named = ("bad-name", "hook-absent", "no-such-path", *READ_PROBLEMS)
        refused = (
            "bad-name",
            "bad-record",
            "hook-exists",
            "repository-absent",
            *BODY_PROBLEMS,
            *READ_PROBLEMS,
        )
        add = self.router.add
        listed = documented({200: HookList}, ("bad-name", *READ_PROBLEMS), headers={200: ("Link",)})
        changed = documented(
            {200: AccessChanged, 202: Unsettled}, (*named, "bad-record", *WRITE_PROBLEMS)
        )

        add(
            "GET", "/hooks", self.show, "listHooks", listed, query=["repository", "cursor", "limit"]
        )
        add(
            "POST",
            "/hooks",
            self.add,
            "addHook",
            documented({201: HookMade, 202: Unsettled}, (*refused, *WRITE_PROBLEMS)),
            body=HOOK_BODY,
        )
        add("DELETE", "/hooks/{hook}", self.remove, "removeHook", changed)
        add("POST", "/hooks/{hook}/adopt", self.adopt, "adoptHook", changed)
        add(
            "POST",
            "/hooks/{hook}/test",
            self.test,
            "testHook",
            documented({200: HookTested}, (*named, "bad-record")),
        )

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
        headers = link_next(request, cursor=following, limit=limit) if following else None
        hooks = [shown_hook(state) for state in states]
        return answer(HookList(hooks=hooks, next=following), headers=headers)

    async def add(self, request: Request) -> Response:
        """Add a hook. Its signing secret is shown only in this response."""
        wish = await read_json(request, _HookBody, self._config)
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

    async def remove(self, request: Request, hook: HookPath) -> Response:
        """Remove a hook from the repositories that the caller administers.
        Pending events are discarded."""
        outcome = await self._service.hooks.remove(by(request), hook)
        return changed_answer(outcome)

    async def adopt(self, request: Request, hook: HookPath) -> Response:
        """Take over a hook from its creator.
        It then belongs to its repositories, all of which the caller must administer."""
        outcome = await self._service.hooks.adopt(by(request), hook)
        return changed_answer(outcome)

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
