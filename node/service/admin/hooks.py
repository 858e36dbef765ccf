"""Adds, changes, lists, tests and removes webhooks. A hook is an access record; ``node/hooks`` sends its events."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice

import msgspec

from node.access.edit import Changed, HookAbsent, new_hook
from node.access.hooks import OPERATOR, PREFIX, SECRET_BYTES_MAX, Format, Hook, HookName, check_pattern, hook_name
from node.access.records import Name, RecordRefused
from node.access.rules import CLUSTER, SELF, Credential, Right, Ruling, Who, right_of
from node.access.snapshot import Snapshot
from node.hooks.backlog import id_of
from node.hooks.sender import COUNTED_MAX, Sender
from node.peers.clocks import ClusterClock
from node.ports.errors import AccessRefused, Busy, ReadUnavailable
from node.ports.hooks import Reception
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import OwnerId, RepoId
from node.protocol.model.times import UNDECIDED
from node.replica.parts import ClusterView
from node.service.access.authorizer import Access
from node.service.admin.access_edits import AccessEdits

START_DOUBT_MS_MAX = 3_600_000
"""A hook starts at the earliest time that the clocks allow, so that it misses no push. It may report pushes this much older."""

TESTS_MAX = 8
"""The maximum number of concurrent hook tests on a node. Each hook creator may run only one at a time."""


@dataclass(frozen=True, slots=True)
class NewHook:
    """The result of adding a hook. Show ``secret`` only once, and only if the change was committed."""

    secret: str = field(repr=False)
    hook: Hook
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class HookState:
    """A hook's delivery status, as seen by one node."""

    name: str
    hook: Hook
    waiting: int = 0
    """The number of repositories with an undelivered event."""
    waited_s: float = 0.0
    problem: str = ""


class HookService:
    """Manages the hooks of a cluster. Each method may raise ``AccessRefused`` and ``NameRefused``."""

    def __init__(self, clock: ClusterClock, cluster: ClusterView, access: Access, edits: AccessEdits, sender: Sender) -> None:
        self._clock, self._cluster = clock, cluster
        self._access = access
        self._edits = edits
        self._sender = sender
        self._testing: set[str] = set()

    async def add(
        self, by: Credential, name: str, url: str, repos: Sequence[str], format_: Format | None = None, **fields: object
    ) -> NewHook:
        """Adds a hook. For ``fields``, see ``update``. Raises ``HookExists`` and the errors of ``AccessEdits.edit``."""
        if self._access.open:
            raise RecordRefused('webhooks need access control, which this cluster does not use: set access = "tokens"')
        record, made = hook_name(name), list[Hook]()
        repos = [await self._edits.present_name(by, each) if "/" in check_pattern(each) else each for each in repos]

        def wished(access: Snapshot, who: Who) -> Changed:
            maker = OPERATOR if who.holder == CLUSTER else who.holder
            if (now := self._clock.bounds()).doubt_ms > START_DOUBT_MS_MAX:
                raise ReadUnavailable(f"{UNDECIDED}, so the hook was not added: try again, or use another node")
            now_ms = now.earliest_ms
            made[:] = [self._with_fields(new_hook(access, record, url, repos, maker, now_ms, format_), {"url": url, **fields})]
            return {record: made[0]}

        needed: dict[Name, Right] = {_name(check_pattern(pattern)): Right.ADMIN for pattern in repos}
        outcome = await self._edits.change(by, needed or {SELF: Right.ADMIN}, wished)
        assert outcome is not None, "a new hook is always a change"
        return NewHook(self._sender.delivery.secret(record, made[0]), made[0], outcome)

    async def update(self, by: Credential, name: str, **fields: object) -> Outcome | None:
        """Changes fields of a hook's record, and keeps its pending events. A ``secret`` is given as plain text.

        Raises the errors of ``AccessEdits.edit``, and ``HookAbsent``.
        """
        record, found = await self._find(by, name)

        def wished(access: Snapshot, who: Who) -> Changed:
            if (hook := access.hooks.get(record)) is None or hook.since != found.since:
                raise HookAbsent(name)
            changed = self._with_fields(hook, fields)
            return {} if changed == hook else {record: changed}

        needed: dict[Name, Right] = {_name(check_pattern(pattern)): Right.ADMIN for pattern in found.repos}
        return await self._edits.change(by, needed | {record: Right.ADMIN}, wished)

    def _with_fields(self, hook: Hook, fields: Mapping[str, object]) -> Hook:
        """Returns the hook with these fields applied, and encrypts any new secret. The URL or secret can change only if this
        node's ``hook_targets`` setting allows the URL. A node without that setting has no encryption key."""
        delivery = self._sender.delivery
        if secret := str(fields.get("secret", "")):
            if len(secret.encode()) > SECRET_BYTES_MAX:
                raise RecordRefused(f"invalid webhook secret: must be at most {SECRET_BYTES_MAX} bytes")
            fields = {**fields, "secret": delivery.encrypted(secret)}
        try:
            changed = msgspec.convert(msgspec.to_builtins(hook) | fields, Hook)
        except msgspec.ValidationError as error:
            raise RecordRefused(str(error)) from error
        if ("url" in fields or secret) and (obstacle := delivery.unlisted(changed)):
            raise RecordRefused(f"{obstacle}: ask an operator to list it in node.toml on every node")
        return changed

    async def states(self, by: Credential) -> Sequence[HookState]:
        """Returns the states of the caller's own hooks, or of all hooks for a cluster admin."""
        await self._access.try_refresh()  # without a majority, this node's own records are still useful
        who = await self._access.require(by, Right.ADMIN, SELF)
        placed = self._cluster.catalog.enabled and self._access.snapshot.hooks
        return self.states_of(who, await self._sender.exchange.waiting() if placed else ())

    def states_of(self, who: Who, elsewhere: Iterable[tuple[str, RepoId, float]] = ()) -> Sequence[HookState]:
        """Like ``states``, but from the local records. It contacts no peer, and does not raise."""
        waiting = defaultdict[str, dict[RepoId, float]](dict)
        for hook_id, repository, waited_s in (*elsewhere, *self._sender.waiting()):
            waiting[hook_id][repository] = max(waited_s, waiting[hook_id].get(repository, 0.0))
        snapshot = self._access.snapshot
        own = (name for name in sorted(snapshot.hooks) if right_of(snapshot, who, HookName(name)) >= Right.ADMIN)
        return [self._state(name, snapshot.hooks[name], waiting) for name in own]

    async def test(self, by: Credential, name: str) -> Reception:
        """Send one ``hook.test`` from this node. Raises ``HookAbsent`` and ``Busy``."""
        record, hook = await self._find(by, name)
        if hook.by in self._testing or len(self._testing) >= TESTS_MAX:
            raise Busy("another hook is being tested: try again in ten seconds")
        self._testing.add(hook.by)
        try:
            return await self._sender.test(record, hook)
        finally:
            self._testing.discard(hook.by)

    async def remove(self, by: Credential, name: str) -> Outcome:
        """Removes a hook. Raises the errors of ``AccessEdits.edit``, and ``HookAbsent``."""
        record, _ = await self._find(by, name)
        outcome = await self._edits.edit(by, {record: None})
        if outcome is None:
            raise HookAbsent(name)
        return outcome

    async def _find(self, by: Credential, name: str) -> tuple[HookName, Hook]:
        record = hook_name(name)
        await self._access.try_refresh()
        decision = await self._access.decide(by, Right.ADMIN, record)
        if decision.answer not in (Ruling.ALLOWED, Ruling.HIDDEN):
            raise AccessRefused(decision)
        if decision.answer is Ruling.HIDDEN or record not in self._access.snapshot.hooks:
            raise HookAbsent(name)
        return record, self._access.snapshot.hooks[record]

    def _state(self, name: str, hook: Hook, waiting: Mapping[str, Mapping[RepoId, float]]) -> HookState:
        """Returns a hook's state, counting only the repositories readable by the hook's creator."""
        sender, hook_id = self._sender, id_of(name, hook)
        backlog, counted = sender.backlogs.get(hook_id), islice(waiting[hook_id].items(), COUNTED_MAX)
        waited = [waited_s for repository, waited_s in counted if self._may_read(hook, repository)]
        troubles = [backlog.trouble, *(each.get(hook_id, "") for each in sender.exchange.troubles.values())] if backlog else []
        lost = [
            pattern for pattern in hook.repos if not self._may_read(hook, self._cluster.catalog.id_of(check_pattern(pattern)))
        ]
        problems = [sender.delivery.obstacle(hook), sender.paused(backlog) if backlog else "", *(troubles if waited else ())]
        problems += [f"{hook.by} may no longer read {pattern}" for pattern in lost]
        problem = next(filter(None, problems), "")
        return HookState(name.removeprefix(PREFIX), hook, len(waited), max(waited, default=0.0), problem)

    def _may_read(self, hook: Hook, on: str) -> bool:
        return self._sender.delivery.ruling(hook, on) is Ruling.ALLOWED


def _name(text: str) -> Name:
    return RepoId(text) if "/" in text else OwnerId(text)
