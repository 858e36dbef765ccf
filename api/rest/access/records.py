"""``/whoami``, ``/access``, ``/tokens``: accounts, groups, tokens and rights over REST."""

import asyncio
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import islice
from typing import Annotated, Any

import msgspec
from fastapi import Header, Query, Request, Response
from pydantic import BeforeValidator

from api.access_log import visible_changes
from api.authorization import ANYBODY, EVERYBODY, REPORT, by, is_admin, visitor
from api.freshness import refresh_records
from api.problems import problem
from api.rest.access.access_pages import ENTRIES_MAX, records_page
from api.rest.answers import answer, at, link_next, link_to_cursor, time_text
from api.rest.bodies import read_json
from api.rest.openapi import FRESHNESS_PROBLEMS, READ_PROBLEMS, described, documented
from api.rest.outcomes import note, noted, unconfirmed
from api.rest.parameters import (
    NAME_PATTERN,
    PAGE_MAX,
    Cursor,
    Fresh,
    HistoryLimit,
    Limit,
    Name,
    ReuseName,
    Since,
    read_cursor,
    write_cursor,
)
from api.rest.router import ServiceRoutes, route
from node.common.answers.access import (
    AccessChange,
    AccessChanged,
    AccessLog,
    AccessPage,
    RepositoryAccess,
    Role,
    SettingChange,
    TokenMade,
    WhoAmI,
)
from node.common.answers.effects import Effect
from node.common.answers.outcomes import Unsettled
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.common.period import Period
from node.config import Config
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.names import FULL_NAME_LENGTH_MAX, RESTORE_KEY_PREFIX, check_owner
from node.records.access import changes
from node.records.access.credentials.tokens import MINUTES_MAX, TokenScope
from node.records.access.descriptions import shown_change
from node.records.access.log import RecordChange, concerns
from node.records.access.offboarding import effects
from node.records.access.protection.ref_patterns import LIMIT_PATTERNS_MAX
from node.records.access.reach import editable
from node.records.access.records import ACCESS_REPOSITORY, check_name, for_logs
from node.records.access.roles import role_of_account, roles_of, visible_to
from node.records.access.rules import CLUSTER, Right, client_of, right_of, right_to_record
from node.records.catalog.restoration import ORIGINS_MAX
from node.service.facade import Service
from node.service.read.reads import Consistency
from node.service.records.access_edits import TokenRequest
from node.service.records.settlement import Choice
from node.service.routing import to_first_voter

Account = Annotated[
    str | None, Query(max_length=64, description="Show only changes made by or to this account.")
]
ISO_TIME = BeforeValidator(datetime.fromisoformat)
"""Without this, a year alone would be read as seconds since 1970."""
FromTime = Annotated[
    datetime | None,
    ISO_TIME,
    Query(alias="from", description="Show only changes from this time on."),
]
BeforeTime = Annotated[
    datetime | None, ISO_TIME, Query(description="Show only changes before this time.")
]
Former = Annotated[
    int,
    Query(
        ge=0,
        le=ORIGINS_MAX,
        description="Read the log from before so many restores. Only for cluster admins.",
    ),
]
OneAccount = Annotated[
    str | None,
    Query(max_length=64, description="Show only this account, and what everybody may do."),
]
Wikis = Annotated[bool, Query(description="Let the wikis of the changed repositories follow.")]
OneRecord = Annotated[
    str | None,
    Query(max_length=FULL_NAME_LENGTH_MAX, description="Show only the record with this name."),
]
RoleLimit = Annotated[
    int | None, Query(ge=1, le=PAGE_MAX, description="The maximum number of items. Default: all.")
]
IfMatch = Annotated[
    str,
    Header(
        max_length=100,
        description="The basis from a dry run. If it no longer holds, the status is 412.",
    ),
]
DryRun = Annotated[bool, Query(description="Check the change and list it, but write nothing.")]
SettleLater = Annotated[
    bool,
    Query(
        description=(
            "Disable or remove accounts before the credentials and hooks that they have created "
            "are revoked or handed over with POST /-/departures/{owner}. Those stop meanwhile."
        )
    ),
]
Revoke = Annotated[
    bool,
    Query(
        description=(
            "Also revoke what was made with the tokens, logins and admin roles that the patch "
            "ends. If others may depend on it, the patch needs this or hand_over."
        )
    ),
]
HandOver = Annotated[
    str, Query(max_length=64, description="Keep those things working in this account's name.")
]
EntryLimit = Annotated[
    int | None,
    Query(
        ge=0,
        le=ENTRIES_MAX,
        description=(
            "The most members, grants and tokens on a page. A record with more continues on the "
            "next page, which repeats its other settings. 0 omits them all. Default: whole records."
        ),
    ),
]

LIST_WAIT_S = 600.0
LISTS_MAX = 4
"""The limit on concurrent record listings.
A listing is expensive, because it may have to scan all records."""

DAYS = 365
"""The default lifetime of an account's token.
Repository tokens do not expire by default, as expiry would break pipelines."""


_Days = Annotated[int, msgspec.Meta(ge=1, le=36_500)]
_Minutes = Annotated[int, msgspec.Meta(ge=1, le=MINUTES_MAX)]
_Refs = Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=LIMIT_PATTERNS_MAX)]


class CreateToken(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    holder: Annotated[str, described("An account, or a repository: owner/name.")] = msgspec.field(
        name="for"
    )
    name: Annotated[str, described(pattern=NAME_PATTERN)]
    may: Annotated[
        TokenScope | msgspec.UnsetType,
        described(
            "propose adds proposals to read, and all adds settings and other tokens to write. "
            "Both are for accounts only. Default: write, or unchanged with rotate."
        ),
    ] = msgspec.UNSET
    days: Annotated[
        _Days | msgspec.UnsetType | None,
        described(
            "The lifetime in days, or null for no expiry. "
            "An account's token lasts a year by default. With rotate, the default is the end "
            "of the old token."
        ),
    ] = msgspec.UNSET
    rotate: Annotated[
        bool, described("Replace the token of that name. The old one works for another day.")
    ] = False
    minutes: Annotated[
        _Minutes | msgspec.UnsetType,
        described("The lifetime in minutes. Cannot be combined with days."),
    ] = msgspec.UNSET
    refs: Annotated[
        _Refs | msgspec.UnsetType,
        described(
            "The only refs that it may write, such as refs/heads/bot/*. Default: any, "
            "or unchanged with rotate."
        ),
    ] = msgspec.UNSET


AccessPatch = Annotated[
    dict[str, Any],
    described(
        "A merge patch (RFC 7396) of accounts, groups and repositories, keyed by name. "
        "It is applied atomically.",
        title="AccessPatch",
    ),
]


class AccessRoutes(ServiceRoutes):
    tag = "access"

    def __init__(self, service: Service, config: Config) -> None:
        super().__init__(service, config)
        self._listing = ConcurrencyLimiter.for_node("lists", at_once=LISTS_MAX, wait_s=LIST_WAIT_S)

    @route("GET", "/whoami", EVERYBODY)
    @documented("whoAmI", {200: WhoAmI}, READ_PROBLEMS)
    async def whoami(self, request: Request) -> Response:
        """Show the caller's identity, and the highest permission that the caller's token allows."""
        access = self._service.access
        who = await visitor(access, by(request))
        shown = WhoAmI(
            access="open" if access.open else "tokens",
            name=who.name,
            account="" if who.holder == CLUSTER else who.holder,
            may=str(who.may),
            cluster_admin=right_of(access.state, who, CLUSTER) >= Right.ADMIN,
            ends=time_text(who.ends),
            expires_at=time_text(who.expires_at),
            refs=list(who.refs),
        )
        return answer(shown)

    @route("GET", "/access", ANYBODY)  # lists only the records that the caller may edit
    @documented("listAccess", {200: AccessPage}, ("bad-name", *READ_PROBLEMS), headers=("Link",))
    async def show(
        self,
        request: Request,
        cursor: Cursor = None,
        limit: Limit = 100,
        name: OneRecord = None,
        entries: EntryLimit = None,
    ) -> Response:
        """List the access records that the caller may edit."""
        access = self._service.access
        after = read_cursor(cursor)
        await refresh_records(access, request.headers)
        who = await visitor(access, by(request))
        if name and "/" in name:  # an owner's former name has a record of its own, which says so
            name = await self._service.edits.present_name(by(request), check_name(name))
        state = access.state
        last, is_cut, _ = after.partition(" ")
        sees_hashes = right_of(state, who, CLUSTER) >= Right.ADMIN

        def page() -> AccessPage:
            named = []
            if is_cut:
                named = [last]
            elif name and name > last:
                named = [name]
            found = [
                each
                for each in map(check_name, named)
                if right_to_record(state, who, each) >= Right.ADMIN
            ]
            names: list[str] = [each for each in found if state.record(each)]
            if not name:
                names += islice(editable(state, who, last), limit + 1)

            records, cut = records_page(state, names[:limit], after, entries, hashes=sees_hashes)
            following = cut or (names[len(records) - 1] if len(names) > len(records) else "")
            return AccessPage(records=records, next=write_cursor(following) if following else None)

        async with self._listing.turn(ANY, client_of(who.name)):
            shown = await asyncio.to_thread(page)
        headers = link_to_cursor(request, shown["next"], limit=limit, name=name, entries=entries)
        return answer(shown, headers=headers)

    @route("GET", "/access/log", ANYBODY)  # covers only the records that the caller may edit
    @documented(
        "readAccessLog", {200: AccessLog}, ("bad-name", *FRESHNESS_PROBLEMS), headers=("Link",)
    )
    async def log(
        self,
        request: Request,
        fresh: Fresh,
        account: Account = None,
        since: Since = 0,
        limit: HistoryLimit = 100,
        start: FromTime = None,
        before: BeforeTime = None,
        former: Former = 0,
    ) -> Response:
        """List who changed which record, and when. Only records that the caller may edit are shown.
        A page may be empty."""
        about = None if account is None else check_owner(account)
        log = self._service.access_log
        period = Period.of(start, before)
        client = client_of(request.state.who.name)
        sees_all = is_admin(self._service.access, request)
        if former and not sees_all:
            raise problem("forbidden", "Only cluster admins may read the log before a restore.")
        if former:
            page = await log.former_page(former, since, limit, period, client=client)
        else:
            page = await log.page(
                since, limit, fresh.consistency, fresh.at_least, period, client=client
            )
        if about and not since and fresh.consistency is Consistency.LINEARIZABLE:
            await self._service.access.try_refresh()  # the account may just have been renamed
        names = self._service.access.state.all_names(about) if about else ()
        wanted = [each for each in page.changes if about is None or concerns(each, *names)]
        visible = await visible_changes(self._service, request.state.who, wanted)

        listed = [_change(each, hashes=sees_all) for each in visible]
        for change in listed if former else ():
            change["former"] = former
        shown = AccessLog(changes=listed, next=page.next)
        if sees_all and log.former_count:
            shown["former_logs"] = log.former_count
        if page.notes:
            shown["notes"] = list(page.notes)
        if not page.is_complete:
            shown["incomplete"] = True
        if page.next is None:
            return answer(shown)
        times = {"from": time_text(start), "before": time_text(before)}
        filters = {"account": about or None, "former": former or None, **times}
        headers = link_next(request, since=page.next, limit=limit, **filters)
        return answer(shown, headers=headers)

    @route("GET", "/repos/{owner}/{repo}/access", REPORT)
    @documented("showRepositoryAccess", {200: RepositoryAccess}, READ_PROBLEMS, headers=("Link",))
    async def of_repository(
        self,
        request: Request,
        name: Name,
        cursor: Cursor = None,
        limit: RoleLimit = None,
        account: OneAccount = None,
    ) -> Response:
        """List who has access to a repository, and where each permission comes from."""
        register = await self._service.reads.require_exists(name, Consistency.LINEARIZABLE)
        access = self._service.access
        await refresh_records(access, request.headers)
        state = access.state

        following = None
        if account is not None:
            account = state.present_owner(account)
            own = role_of_account(state, name.key, account)
            holders = [own] if own else []
            holders += visible_to(state.repository(name.key))
        else:
            remaining = roles_of(state, name.key, access.now, read_cursor(cursor))
            listed = islice(remaining, limit + 1 if limit else None)
            async with self._listing.turn(ANY, client_of(request.state.who.name)):
                found = await asyncio.to_thread(list, listed)
            holders = [holder for _, holder in found[:limit]]
            following = write_cursor(found[limit - 1][0]) if limit and len(found) > limit else None

        roles = [Role(who=who, may=str(right), because=why) for who, right, why in holders]
        shown = RepositoryAccess(
            repo_id=state.lists.shown(register), access=roles, account=account, next=following
        )
        headers = link_to_cursor(request, following, limit=limit)
        return answer(shown, headers=headers)

    @route("PATCH", "/access", ANYBODY)  # rights depend on the records in the body
    @documented(
        "changeAccess",
        {200: AccessChanged, 202: Unsettled},
        (
            "bad-name",
            "bad-record",
            "repository-absent",
            "name-used",
            "precondition-failed",
            "read-unavailable",
        ),
        body=AccessPatch,
        example={"alice/project": {"public": True, "grants": {"bob": "write", "dave": None}}},
    )
    async def change(
        self,
        request: Request,
        dry_run: DryRun = False,
        wikis: Wikis = True,
        settle_later: SettleLater = False,
        reuse_name: ReuseName = False,
        revoke: Revoke = False,
        hand_over: HandOver = "",
        if_match: IfMatch = "",
    ) -> Response:
        """Change accounts, groups, tokens and rights.
        Responds once a quorum of nodes has the change on disk."""
        patch = await read_json(request, dict[str, Any], self._config)
        restores = request.headers.get("idempotency-key", "").startswith(RESTORE_KEY_PREFIX)
        done = await self._service.edits.apply(
            by(request),
            patch,
            basis=_basis(if_match),
            dry_run=dry_run,
            wikis=wikis,
            restores=restores,
            settles_later=settle_later,
            reuse_name=reuse_name,
            choice=Choice(revoke, hand_over and check_owner(hand_over)),
        )
        note(request, done.outcome)
        settled = [shown_effect(each, "" if dry_run else remedy) for each, remedy in done.effects]
        return changed_answer(done.outcome, done.changes, done.basis, settled)

    @route("POST", "/tokens", ANYBODY)  # rights depend on the token's holder in the body
    @documented(
        "createToken",
        {201: TokenMade, 202: Unsettled},
        (
            "bad-name",
            "bad-record",
            "repository-absent",
            "token-exists",
            "precondition-failed",
            "read-unavailable",
        ),
        body=CreateToken,
        example={"for": "alice/project", "name": "ci", "may": "read", "days": 90},
    )
    async def create_token(self, request: Request, if_match: IfMatch = "") -> Response:
        """Create a token. Its secret is shown only in this response."""
        wish = await read_json(request, CreateToken, self._config)
        if isinstance(wish.days, msgspec.UnsetType):
            days = None if "/" in wish.holder else DAYS
        else:
            days = wish.days
        may = None if isinstance(wish.may, msgspec.UnsetType) else wish.may
        minutes = None if isinstance(wish.minutes, msgspec.UnsetType) else wish.minutes
        refs = None if isinstance(wish.refs, msgspec.UnsetType) else wish.refs
        if minutes and wish.days is not msgspec.UNSET:
            raise problem("bad-record", "Specify either days or minutes, not both.")

        asked = TokenRequest(
            holder=wish.holder,
            name=wish.name,
            may=may,
            days=days,
            rotate=wish.rotate,
            minutes=minutes,
            refs=refs,
            default_lifetime=wish.days is msgspec.UNSET,
            basis=_basis(if_match),
        )
        elsewhere = to_first_voter(ACCESS_REPOSITORY.key)
        made = await self._service.edits.create_token(by(request), asked, elsewhere)
        note(request, made.outcome)
        refused = not_committed(made.outcome)
        if refused:
            return refused

        token = made.token
        shown = TokenMade(
            token=made.secret,
            name=made.name,
            may=token.may,
            ends=time_text(token.ends),
            expires_at=time_text(token.expires_at),
            refs=list(token.refs),
        )
        return answer(shown, 201)


def _basis(if_match: str) -> str:
    return "" if if_match == "*" else if_match.strip('"')


def shown_changes(found: Iterable[changes.SettingChange]) -> list[SettingChange]:
    return [shown_change(each) for each in found]


def shown_effect(effect: effects.Effect, done: str | None = None) -> Effect:
    return Effect(
        fate=effect.fate,
        kind=effect.kind,
        record=effect.record,
        name=effect.name,
        text=effect.text,
        command=effect.command,
        revocable=effect.revocable,
        transferable=effect.transferable,
        needs_choice=effect.needs_choice,
        exposure=effect.exposure if effect.transferable else "",
        done=done or "",
    )


def changed_answer(
    outcome: Outcome | None,
    found: Iterable[changes.SettingChange] = (),
    basis: str = "",
    settled: Sequence[Effect] = (),
) -> Response:
    """Builds the response to a change of records.
    ``outcome`` is ``None`` if nothing needed to change."""
    if outcome is None:
        shown = AccessChanged(
            changed=False,
            version=0,
            transaction_id="",
            committed_on=[],
            quorum=0,
            changes=shown_changes(found),
            basis=basis,
            effects=list(settled),
        )
    elif refused := not_committed(outcome):
        return refused
    else:
        shown = AccessChanged(
            changed=True,
            version=outcome.position.version if outcome.position else 0,
            transaction_id=outcome.txn,
            committed_on=[*outcome.committed_on],
            quorum=outcome.quorum,
            changes=shown_changes(found),
            **noted(outcome),
            basis=basis,
            effects=list(settled),
        )
    return answer(shown)


def not_committed(outcome: Outcome) -> Response | None:
    """Returns ``None`` for a committed change, and a 202 response for an unknown outcome.
    Otherwise raises ``Problem``."""
    match outcome.kind:
        case OutcomeKind.COMMITTED:
            return None
        case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
            return unconfirmed(ACCESS_REPOSITORY, outcome)
        case OutcomeKind.REJECTED:
            raise problem("bad-record", f"Not written: {outcome.reason}.")


def _change(change: RecordChange, *, hashes: bool) -> AccessChange:
    return AccessChange(
        version=change.version,
        at=at(change.at_ms),
        actor=change.actor,
        node_id=change.node,
        record=change.name,
        before=None if change.before is None else for_logs(change.before, hashes=hashes),
        after=None if change.after is None else for_logs(change.after, hashes=hashes),
        problem=change.problem,
    )
