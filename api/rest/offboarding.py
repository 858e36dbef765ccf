"""``/-/departures``: what disabling or removing an account or a group affects, and what it has left
behind. ``/-/trash/revocations`` revokes the credentials of deleted repositories."""

from itertools import chain
from typing import Annotated, Literal

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import by
from api.freshness import refresh_records
from api.rest.access import shown_changes, shown_effect
from api.rest.answers import TaggedRoute, answer, link_next
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.parameters import CURSOR_LENGTH_MAX, Cursor, Limit, read_cursor, write_cursor
from api.rest.router import RestRouter
from node.common.answers.offboarding import (
    LEFTOVERS_SHOWN,
    DeparturePage,
    Leftover,
    LeftoverPage,
    TrashRevocations,
)
from node.config import Config
from node.protocol.model.names import check_owner
from node.records.access.rules import has_left
from node.service.facade import Service
from node.service.offboarding.offboarding import EffectPage, OffboardingRequest, remedy_of

Owner = Annotated[
    str,
    Path(
        description="An account or a group. It may already be disabled or removed.",
        examples=["bob"],
    ),
]
Action = Literal["disable", "remove"]


class _Settle(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    action: Action = "remove"
    revoke: bool = False
    hand_over: str = ""
    cursor: Annotated[str, msgspec.Meta(max_length=CURSOR_LENGTH_MAX)] | None = None


SETTLE_BODY = {
    "title": "SettleDeparture",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "action": {
            "enum": ["disable", "remove"],
            "description": "The change whose effects are meant. Default: remove.",
        },
        "revoke": {
            "type": "boolean",
            "description": "Revoke what is revocable. Only the rest is then handed over.",
        },
        "hand_over": {
            "type": "string",
            "description": "The account that gets what is transferable, despite its exposure.",
        },
        "cursor": {
            "type": ["string", "null"],
            "maxLength": CURSOR_LENGTH_MAX,
            "description": "From the previous response.",
        },
    },
    "example": {"action": "disable", "revoke": True, "hand_over": "alice"},
}


class _Revoke(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    created_by: str | None
    cursor: Annotated[str, msgspec.Meta(max_length=CURSOR_LENGTH_MAX)] | None = None


REVOKE_BODY = {
    "title": "RevokeInTrash",
    "type": "object",
    "additionalProperties": False,
    "required": ["created_by"],
    "properties": {
        "created_by": {
            "type": ["string", "null"],
            "description": "The account whose credentials are meant, or null for all.",
        },
        "cursor": {
            "type": ["string", "null"],
            "maxLength": CURSOR_LENGTH_MAX,
            "description": "From the previous response.",
        },
    },
    "example": {"created_by": "bob"},
}


class OffboardingRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["access"], route_class=TaggedRoute)
        add = self.router.add
        link = {200: ("Link",)}
        refusals = ("bad-name", "bad-record", "owner-absent", "no-such-path")
        left = documented({200: LeftoverPage}, READ_PROBLEMS, headers=link)
        shown = documented({200: DeparturePage}, (*refusals, *READ_PROBLEMS), headers=link)
        settled = documented(
            {200: DeparturePage}, (*refusals, *BODY_PROBLEMS, *READ_PROBLEMS, *WRITE_PROBLEMS)
        )
        add("GET", "/-/departures", self.leftovers, "listLeftovers", left, query=["cursor"])
        choices = ["action", "revoke", "hand_over", "cursor", "limit"]
        add("GET", "/-/departures/{owner}", self.show, "showDeparture", shown, query=choices)
        add(
            "POST",
            "/-/departures/{owner}",
            self.settle,
            "settleDeparture",
            settled,
            body=SETTLE_BODY,
        )
        revoked = documented(
            {200: TrashRevocations}, ("bad-name", *BODY_PROBLEMS, *READ_PROBLEMS, *WRITE_PROBLEMS)
        )
        add(
            "POST",
            "/-/trash/revocations",
            self.revoke_in_trash,
            "revokeInTrash",
            revoked,
            body=REVOKE_BODY,
        )

    async def show(
        self,
        request: Request,
        owner: Owner,
        action: Annotated[
            Action, Query(description="The change whose effects are meant.")
        ] = "remove",
        revoke: Annotated[
            bool, Query(description="Also list the changes that revoking would make.")
        ] = False,
        hand_over: Annotated[
            str,
            Query(max_length=64, description="Also list the changes if this account takes over."),
        ] = "",
        cursor: Cursor = None,
        limit: Limit = 100,
    ) -> Response:
        """List what stops, survives or becomes unusable if an account or a group is disabled or
        removed. Changes nothing."""
        departure = OffboardingRequest(
            check_owner(owner), action == "remove", revoke, hand_over and check_owner(hand_over)
        )
        await refresh_records(self._service.access, request.headers)
        shown = _shown(
            owner,
            await self._service.offboarding.page(
                by(request), departure, read_cursor(cursor), limit
            ),
        )
        choices = {
            "action": action,
            "revoke": "true" if revoke else None,
            "hand_over": hand_over or None,
        }
        return answer(
            shown,
            headers=link_next(request, **choices, cursor=shown["next"], limit=limit)
            if shown["next"]
            else None,
        )

    async def settle(self, request: Request, owner: Owner) -> Response:
        """Revoke or hand over one page of effects, and list those. Repeat with the cursor until
        there is none. This neither disables nor removes: PATCH /access does."""
        wish = await read_json(request, _Settle, self._config)
        successor = wish.hand_over and check_owner(wish.hand_over)
        departure = OffboardingRequest(
            check_owner(owner), wish.action == "remove", wish.revoke, successor
        )
        return answer(
            _shown(
                owner,
                await self._service.offboarding.settle(
                    by(request), departure, read_cursor(wish.cursor)
                ),
                departure,
            )
        )

    async def revoke_in_trash(self, request: Request) -> Response:
        """Revoke the tokens, keys and CI jobs of a page of repositories in the trash, which an
        undelete would bring back. Repeat with the cursor until there is none."""
        wish = await read_json(request, _Revoke, self._config)
        maker = "" if wish.created_by is None else check_owner(wish.created_by)
        changes, after = await self._service.offboarding.revoke_in_trash(
            by(request), maker, read_cursor(wish.cursor)
        )
        following = after and write_cursor(after)
        return answer(TrashRevocations(changes=shown_changes(changes), next=following))

    async def leftovers(self, request: Request, cursor: Cursor = None) -> Response:
        """List the removed names, disabled accounts and former cluster admins that have left
        something to revoke or hand over."""
        found, after = await self._service.offboarding.leftovers(by(request), read_cursor(cursor))
        access = self._service.access.state
        admin = ""
        for candidate in chain([request.state.who.holder], access.admins()):
            user = access.user(candidate)
            if user and not user.disabled:
                admin = candidate
                break

        shown = [
            Leftover(
                name=name,
                count=len(left),
                cluster_admin=admin,
                effects=list(map(shown_effect, left[:LEFTOVERS_SHOWN])),
            )
            for name, left in found.items()
        ]
        removed = [each for each in shown if not access.user(each["name"])]
        disabled = [
            each for each in shown if each not in removed and has_left(access, each["name"])
        ]
        demoted = [each for each in shown if not has_left(access, each["name"])]
        following = after and write_cursor(after)
        return answer(
            LeftoverPage(removed=removed, disabled=disabled, demoted=demoted, next=following),
            headers=link_next(request, cursor=following) if following else None,
        )


def _shown(name: str, page: EffectPage, settled: OffboardingRequest | None = None) -> DeparturePage:
    found = [
        shown_effect(each, remedy_of(settled)(each) if settled else None) for each in page.effects
    ]
    following = page.next and write_cursor(page.next)
    return DeparturePage(
        name=name,
        kind=page.kind,
        effects=found,
        changes=shown_changes(page.changes),
        next=following,
    )
