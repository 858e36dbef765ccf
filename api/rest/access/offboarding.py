"""``/-/departures``: what disabling or removing an account or a group affects, and what it has left
behind. ``/-/trash/revocations`` revokes the credentials of deleted repositories."""

from itertools import chain
from typing import Annotated, Literal

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import CLUSTER_ADMIN, by
from api.freshness import refresh_records
from api.rest.access.records import shown_changes, shown_effect
from api.rest.answers import answer, link_to_cursor
from api.rest.bodies import read_json
from api.rest.openapi import READ_PROBLEMS, WRITE_PROBLEMS, described, documented
from api.rest.parameters import CURSOR_LENGTH_MAX, Cursor, Limit, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.offboarding import (
    LEFTOVERS_SHOWN,
    DeparturePage,
    Leftover,
    LeftoverPage,
    TrashRevocations,
)
from node.protocol.model.names import check_owner
from node.records.access.rules import has_left
from node.service.offboarding.offboarding import EffectPage, OffboardingRequest, remedy_of

_DEPARTURE_PROBLEMS = ("bad-name", "bad-record", "owner-absent", "no-such-path", *READ_PROBLEMS)

Owner = Annotated[
    str,
    Path(
        description="An account or a group. It may already be disabled or removed.",
        examples=["bob"],
    ),
]
Action = Literal["disable", "remove"]


_NextPage = Annotated[
    Annotated[str, msgspec.Meta(max_length=CURSOR_LENGTH_MAX)] | None,
    described("From the previous response.", type=["string", "null"]),
]


class SettleDeparture(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    action: Annotated[Action, described("The change whose effects are meant. Default: remove.")] = (
        "remove"
    )
    revoke: Annotated[
        bool, described("Revoke what is revocable. Only the rest is then handed over.")
    ] = False
    hand_over: Annotated[
        str, described("The account that gets what is transferable, despite its exposure.")
    ] = ""
    cursor: _NextPage = None


class RevokeInTrash(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    created_by: Annotated[
        str | None,
        described(
            "The account whose credentials are meant, or null for all.", type=["string", "null"]
        ),
    ]
    cursor: _NextPage = None


class OffboardingRoutes(ServiceRoutes):
    tag = "access"

    @route("GET", "/-/departures/{owner}", CLUSTER_ADMIN)
    @documented("showDeparture", {200: DeparturePage}, _DEPARTURE_PROBLEMS, headers=("Link",))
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
        return answer(shown, headers=link_to_cursor(request, shown["next"], **choices, limit=limit))

    @route("POST", "/-/departures/{owner}", CLUSTER_ADMIN)
    @documented(
        "settleDeparture",
        {200: DeparturePage},
        (*WRITE_PROBLEMS, *_DEPARTURE_PROBLEMS),
        body=SettleDeparture,
        example={"action": "disable", "revoke": True, "hand_over": "alice"},
    )
    async def settle(self, request: Request, owner: Owner) -> Response:
        """Revoke or hand over one page of effects, and list those. Repeat with the cursor until
        there is none. This neither disables nor removes: PATCH /access does."""
        wish = await read_json(request, SettleDeparture, self._config)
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

    @route("POST", "/-/trash/revocations", CLUSTER_ADMIN)
    @documented(
        "revokeInTrash",
        {200: TrashRevocations},
        ("bad-name", *READ_PROBLEMS, *WRITE_PROBLEMS),
        body=RevokeInTrash,
        example={"created_by": "bob"},
    )
    async def revoke_in_trash(self, request: Request) -> Response:
        """Revoke the tokens, keys and CI jobs of a page of repositories in the trash, which an
        undelete would bring back. Repeat with the cursor until there is none."""
        wish = await read_json(request, RevokeInTrash, self._config)
        maker = "" if wish.created_by is None else check_owner(wish.created_by)
        changes, after = await self._service.offboarding.revoke_in_trash(
            by(request), maker, read_cursor(wish.cursor)
        )
        following = after and write_cursor(after)
        return answer(TrashRevocations(changes=shown_changes(changes), next=following))

    @route("GET", "/-/departures", CLUSTER_ADMIN)
    @documented("listLeftovers", {200: LeftoverPage}, READ_PROBLEMS, headers=("Link",))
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
            headers=link_to_cursor(request, following),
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
