"""Adds, changes, lists, tests and removes webhooks.
A hook is an access record; ``node/service/delivery`` sends its events. ``mirrors.py`` uses the
methods that find and write records. Neither kind of hook is visible as the other."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import msgspec

from node.cluster.peers.clocks import ClusterClock
from node.common.ports.errors import Busy, ReadUnavailable, RepositoryAbsent
from node.common.ports.mail import MailReception
from node.common.ports.reception import Reception
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import OwnerId, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.times import UNDECIDED
from node.records.access.addresses import is_address
from node.records.access.credentials.makers import made_with
from node.records.access.edit import Changed, HookAbsent, new_hook
from node.records.access.hooks import hook_listing
from node.records.access.hooks.hook_events import EVENTS, PUSH, fields_for
from node.records.access.hooks.hook_rights import Named, administers, of_pattern
from node.records.access.hooks.hooks import (
    HOOKS_MAX,
    OPERATOR,
    SECRET_BYTES_MAX,
    Format,
    Hook,
    HookName,
    check_pattern,
    hook_name,
)
from node.records.access.records import Name, RecordRefused
from node.records.access.rules import CLUSTER, SELF, Credential, Right, Who
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog import hook_edits
from node.service.access.authorizer import Access
from node.service.delivery.backlog import id_of
from node.service.delivery.sender import Sender
from node.service.hooks.webhook_states import HookReports, HookStates
from node.service.records.access_edits import AccessEdits

PAGE = 1000
STATES_AT_ONCE = 100
"""A listing yields to the event loop after this many hooks."""

START_DOUBT_MS_MAX = 3_600_000
"""A hook starts at the earliest time that the clocks allow, so that it misses no push.
It may report pushes this much older."""

TESTS_MAX = 8
"""The maximum number of concurrent hook tests on a node.
Each account may run only one at a time."""


@dataclass(frozen=True, slots=True)
class NewHook:
    """The result of adding a hook.
    Show ``secret`` only once, and only if the change was committed."""

    secret: str = field(repr=False)
    hook: Hook
    outcome: Outcome


class HookService:
    """Manages the hooks of a cluster.
    Each method may raise ``AccessRefused`` and ``NameRefused``."""

    def __init__(
        self,
        clock: ClusterClock,
        access: Access,
        edits: AccessEdits,
        sender: Sender,
    ) -> None:
        self.mailer = sender.mailer
        self._clock = clock
        self._access = access
        self._edits = edits
        self._sender = sender
        self._testing: set[str] = set()

    async def add(
        self,
        by: Credential,
        name: str,
        url: str,
        repos: Sequence[str],
        format_: Format | None = None,
        events: Collection[str] = (PUSH,),
        **fields: object,
    ) -> NewHook:
        """Adds a hook. For ``fields``, see ``update``.
        Raises ``HookExists`` and the errors of ``AccessEdits.edit``."""
        fields = {"url": url, **self._event_fields(events), **fields}
        completed = partial(self._with_fields, fields=fields)
        hook, outcome = await self.create(by, name, url, repos, format_, completed)
        return NewHook(self._sender.delivery.secret(hook_name(name), hook), hook, outcome)

    def _event_fields(self, events: Collection[str]) -> dict[str, object]:
        """Unlike GitHub's API, this refuses events that would not be sent."""
        unknown = set(events).difference(EVENTS)
        if unknown or not events:
            raise RecordRefused(f"choose one or more of these events: {', '.join(EVENTS)}")
        return fields_for(events)

    async def create(
        self,
        by: Credential,
        name: str,
        url: str,
        repos: Sequence[str],
        format_: Format | None,
        completed: Callable[[Hook], Hook],
        probe: Callable[[Hook], Awaitable[None]] | None = None,
    ) -> tuple[Hook, Outcome]:
        """Writes a new record, to which ``completed`` adds the fields of its kind. ``probe`` is
        called once the caller's rights and the record have been checked, and may refuse it."""
        if self._access.open:
            kind = "push mirrors" if format_ == "mirror" else "webhooks"
            raise RecordRefused(
                f"{kind} need access control, which this cluster does not use: "
                'set access = "tokens"'
            )
        record = hook_name(name)
        made = list[Hook]()
        repos = [
            await self._edits.present_name(by, each) if "/" in check_pattern(each) else each
            for each in repos
        ]
        known = self._access.state
        repos = [
            each if known.lists.holder(each) else hook_edits.present_pattern(known, each)
            for each in repos
        ]
        absent = await self._absent(by, repos)

        def wished(access: AccessState, who: Who) -> Changed:
            now = self._clock.bounds()
            if now.doubt_ms > START_DOUBT_MS_MAX:
                raise ReadUnavailable(
                    f"{UNDECIDED}, so the hook was not added: try again, or use another node"
                )
            names = [each if each in absent else _present(access, each) for each in repos]
            hook = new_hook(
                access=access,
                name=record,
                url=url,
                repos=names,
                by=_maker(who),
                now_ms=now.earliest_ms,
                format_=format_,
            )
            hook = self._chosen_by(who, hook)
            _check_room(access, hook)
            made[:] = [completed(hook)]
            return {record: made[0]}

        needed = _admin_of(
            [*map(check_pattern, repos), *(each.partition("/")[0] for each in absent)]
        )
        needed = needed or {SELF: Right.ADMIN}
        if probe:
            await self._edits.change(by, needed, wished, dry_run=True)
            await probe(made[0])
        outcome = await self._edits.change(by, needed, wished)
        assert outcome is not None, "a new hook is always a change"
        return made[0], outcome

    async def _absent(self, by: Credential, repos: Sequence[str]) -> list[str]:
        """Returns the names that no repository has. The hook goes to the next repository of such a
        name, so it needs an admin of the owner."""
        absent = []
        for name in (each for each in repos if "/" in check_pattern(each)):
            resolved = await self._access.resolve(RepositoryName.parse(name), by)
            # Others must not learn whether it exists.
            await self._access.require(by, Right.ADMIN, resolved)
            if not self._access.state.lists.is_live(resolved.key):
                absent.append(name)
        return absent

    async def update(self, by: Credential, name: str, **fields: object) -> Outcome | None:
        """Changes fields of a hook's record, and keeps its pending events. A ``secret`` is given as
        plain text.

        Whoever changes the URL becomes the creator, whose rights decide whether a transfer keeps
        the hook.

        Raises the errors of ``AccessEdits.edit``, and ``HookAbsent``.
        """

        def edit(hook: Hook, who: Who) -> Hook:
            changed = self._with_fields(hook, fields)
            if changed.url == hook.url:
                return changed
            return self._chosen_by(who, changed) if hook.owned else self._made_with(who, changed)

        return await self.change(by, name, edit)

    async def change(
        self, by: Credential, name: str, edit: Callable[[Hook, Who], Hook], *, mirror: bool = False
    ) -> Outcome | None:
        """Applies ``edit`` to a record, all of which the caller must manage."""
        _, record, found = await self.find_whole(by, name, mirror=mirror)

        def wished(access: AccessState, who: Who) -> Changed:
            hook = _same(access, record, found)
            changed = edit(hook, who)
            return {} if changed == hook else {record: changed}

        return await self._edits.change(
            by, _admin_of([record] if found.owned else [record, *found.scopes]), wished
        )

    async def adopt(self, by: Credential, name: str) -> Outcome | None:
        """Gives a hook to its repositories and owners, in the caller's name. Its secret and its
        cursors stay.

        Raises the errors of ``AccessEdits.edit``, and ``HookAbsent``.
        """
        _, record, found = await self.find(by, name)

        def wished(access: AccessState, who: Who) -> Changed:
            hook = _same(access, record, found)
            if not all(administers(access, who, scope) for scope in hook.scopes):
                raise _shared(name)
            adopted = self._chosen_by(who, hook)
            return {} if adopted == hook else {record: adopted}

        return await self._edits.change(by, _admin_of(found.scopes), wished)

    def _chosen_by(self, who: Who, hook: Hook) -> Hook:
        """Makes the caller the hook's creator."""
        return msgspec.structs.replace(self._made_with(who, hook), owned=True, by=_maker(who))

    def _made_with(self, who: Who, hook: Hook) -> Hook:
        origin = made_with(who.name, self._access.state.level)
        return msgspec.structs.replace(hook, made_with=origin)

    def _with_fields(self, hook: Hook, fields: Mapping[str, object]) -> Hook:
        """Returns the hook with these fields applied, and encrypts any new secret. The URL or
        secret can change only if this node's ``hook_targets`` setting allows the URL. A node
        without that setting has no encryption key."""
        delivery = self._sender.delivery
        secret = str(fields.get("secret", ""))
        if secret:
            if len(secret.encode()) > SECRET_BYTES_MAX:
                raise RecordRefused(
                    f"invalid webhook secret: must be at most {SECRET_BYTES_MAX} bytes"
                )
            fields = {**fields, "secret": delivery.encrypted(secret)}
        try:
            changed = msgspec.convert(msgspec.to_builtins(hook) | fields, Hook)
        except msgspec.ValidationError as error:
            raise RecordRefused(str(error)) from error
        obstacle = delivery.unlisted(changed) if "url" in fields or secret else ""
        if obstacle:
            raise RecordRefused(
                f"{obstacle}: ask an operator to list it in node.toml on every node"
            )
        return changed

    async def states(
        self, by: Credential, repository: str = "", after: str = "", limit: int = PAGE
    ) -> HookStates:
        """Returns a page of the hooks that the caller may see, or all of those that cover
        ``repository``."""
        states = HookStates()
        hooks, states.next = await self.visible(by, repository, after, limit)
        access = self._access.state
        hook_ids = [id_of(*each) for each in hooks]
        elsewhere = await self._sender.statuses(hook_ids)
        progress = HookReports(
            self._sender, (self._sender.status(hook_ids), *elsewhere) if hooks else ()
        )
        for number, each in enumerate(hooks, start=1):
            states.append(progress.state(access, *each, self._access.now))
            if number % STATES_AT_ONCE == 0:
                await asyncio.sleep(0)
        return states

    async def visible(
        self, by: Credential, repository: str, after: str, limit: int, *, mirrors: bool = False
    ) -> tuple[list[Named], str | None]:
        """Returns the records for ``states``, by name, and the cursor of the next page."""
        # Without a majority, this node's own records are still useful.
        await self._access.try_refresh()
        name = repository and await self._edits.present_name(
            by, RepositoryName.parse(repository).key
        )
        who = await self._access.require(by, Right.ADMIN, SELF)
        access = self._access.state
        following = None
        if name:
            hooks = hook_listing.of_repository(access, who, name)
        else:
            hooks, following = await asyncio.to_thread(hook_listing.page, access, who, after, limit)
        return sorted(each for each in hooks if each[1].is_mirror == mirrors), following

    def overview(self, limit: int) -> HookStates:
        """Returns some hooks for a cluster admin, beginning with those that have events waiting.
        It contacts no peer."""
        access = self._access.state
        states = HookStates()
        busy = (backlog.name for backlog in self._sender.backlogs if backlog.waiting)
        names = list(islice(busy, limit + 1))
        names += islice(access.names(Term.KIND, "hook"), limit + 1)
        hooks: list[Named] = []
        for name in dict.fromkeys(names):
            hook = access.hook(name)
            if hook and not (hook.ended or hook.is_mirror):
                hooks.append((name, hook))

        ids = [id_of(*each) for each in hooks]
        progress = HookReports(self._sender, [self._sender.status(ids)] if ids else ())
        states.extend(progress.state(access, *each, self._access.now) for each in hooks[:limit])
        states.next = hooks[limit - 1][0] if len(hooks) > limit else None
        return states

    async def test(self, by: Credential, name: str) -> Reception:
        """Send one ``hook.test`` from this node.
        Raises ``HookAbsent``, ``RecordRefused`` and ``Busy``."""
        who, record, hook = await self.find_whole(by, name)
        with self.testing(who):
            return await self._sender.test(record, hook)

    async def test_mail(self, by: Credential, address: str) -> MailReception:
        """Sends one mail from this node. Raises ``RecordRefused`` and ``Busy``."""
        who = await self._access.require(by, Right.ADMIN)
        if not is_address(address):
            raise RecordRefused("invalid address: write it like ada@example.org")
        with self.testing(who):
            return await self.mailer.test(address)

    @contextmanager
    def testing(self, who: Who) -> Iterator[None]:
        """Limits the requests to other hosts that clients wait for. Raises ``Busy``."""
        if who.holder in self._testing or len(self._testing) >= TESTS_MAX:
            raise Busy("another hook is being tested: try again in ten seconds")
        self._testing.add(who.holder)
        try:
            yield
        finally:
            self._testing.discard(who.holder)

    async def remove(self, by: Credential, name: str, *, mirror: bool = False) -> Outcome:
        """Removes a hook. A caller who administers only some of its repositories removes it from
        those.

        Raises the errors of ``AccessEdits.edit``, and ``HookAbsent``.
        """
        who, record, found = await self.find(by, name, mirror=mirror)
        whole = hook_listing.manages(self._access.state, who, record)

        def wished(access: AccessState, who: Who) -> Changed:
            hook = _same(access, record, found)
            shown = hook_listing.visible(access, who, record, hook)
            if shown is None:
                raise HookAbsent(name, mirror=mirror)
            return {record: None if shown == hook else hook_edits.without(hook, shown.repos)}

        outcome = await self._edits.change(
            by, _admin_of([record] if whole else found.scopes), wished
        )
        assert outcome is not None, "a removal is always a change"
        return outcome

    async def find(
        self, by: Credential, name: str, *, mirror: bool = False
    ) -> tuple[Who, HookName, Hook]:
        """Returns the caller, and the part of the hook that it may see."""
        record = hook_name(name)
        is_fresh = await self._access.try_refresh()
        who = await self._access.require(by, Right.ADMIN, SELF)
        access = self._access.state
        hook = access.hook(record)
        shown = hook_listing.visible(access, who, record, hook) if hook else None
        if shown and shown.is_mirror == mirror:
            return who, record, shown
        if not is_fresh:
            raise ReadUnavailable(
                "this node cannot look up the hook without a majority: try again, "
                "or ask another node"
            )
        if hook is None and access.unreadable:
            raise ReadUnavailable(
                "this node cannot read every access record: try again, or ask another node"
            )
        raise HookAbsent(name, mirror=mirror)

    async def find_whole(
        self, by: Credential, name: str, *, mirror: bool = False
    ) -> tuple[Who, HookName, Hook]:
        who, record, hook = await self.find(by, name, mirror=mirror)
        if hook_listing.manages(self._access.state, who, record):
            return who, record, hook
        if hook != self._access.state.hook(record):
            raise _shared(name)
        raise RecordRefused(
            f"the hook {name} belongs to {hook.by}: to take it over, "
            f"run gitquorum hook adopt {name}"
        )


def _check_room(access: AccessState, hook: Hook) -> None:
    for pattern in hook.repos:
        if len(of_pattern(access, pattern)) >= HOOKS_MAX:
            raise RecordRefused(
                f"{pattern} has {HOOKS_MAX} hooks already: remove one, "
                "or let one receiver pass the events on"
            )


def _present(access: AccessState, pattern: str) -> str:
    """Follows a rename that has happened since the request arrived.
    Raises ``RepositoryAbsent`` after a deletion."""
    if "/" not in check_pattern(pattern):
        return pattern
    repository = access.lists.id_of(pattern)
    if not access.lists.is_live(repository):
        raise RepositoryAbsent(f"repository {pattern} does not exist")
    return access.lists.name_of(repository).lower()


def _same(access: AccessState, record: HookName, found: Hook) -> Hook:
    """Returns the hook's present record.
    Raises ``HookAbsent`` if the hook has been removed or replaced."""
    hook = access.hook(record)
    if hook is None or hook.since != found.since:
        raise HookAbsent(record.partition(":")[2], mirror=found.is_mirror)
    return hook


def _shared(name: str) -> RecordRefused:
    return RecordRefused(
        f"the hook {name} also has repositories that you do not administer: ask a cluster admin"
    )


def _maker(who: Who) -> str:
    return OPERATOR if who.holder == CLUSTER else who.holder


def _admin_of(names: Iterable[str]) -> dict[Name, Right]:
    return {RepoId(name) if "/" in name else OwnerId(name): Right.ADMIN for name in names}
