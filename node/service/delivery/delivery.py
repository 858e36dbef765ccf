"""Delivers one webhook event: checks the hook's access rights, and then builds, signs and sends the
event.

Only ``_post`` contacts a receiver, and it checks ``hook_targets`` each time.
"""

import secrets
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Protocol
from urllib.parse import urlencode

import msgspec

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.reads import Reader
from node.cluster.replica.replicas import Replicas
from node.common.crypto.hook_keys import decrypt_secret, encrypt_secret, fingerprint
from node.common.ports.errors import ReadUnavailable
from node.common.ports.hooks import HookEdges
from node.common.ports.reception import Reception
from node.common.tasks import offloaded
from node.protocol.model.ids import ZERO_OID, RefName, RepoId
from node.protocol.model.metadata_refs import count_without_metadata
from node.protocol.model.reasons import Reason
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register
from node.records.access import rules
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hook_events import MERGE_GROUP, PUSH
from node.records.access.hooks.hooks import Hook, patterns_of, short_name, split_url
from node.records.access.rules import Credential, Right, Ruling
from node.records.access.state import AccessState
from node.records.pulls.records import Pull
from node.service.delivery import (
    commits,
    github,
    merge_groups,
    outboxes,
    request_bodies,
    signatures,
    slack,
)
from node.service.delivery.backlog import Waiting, id_of
from node.service.delivery.events import EventHistory, Movement, event_id_of
from node.service.delivery.outbox import Entry, Outbox, RefEvent
from node.service.delivery.outboxes import NOTHING, DeliveryResult, Outboxes, Unfinished, send_due
from node.service.delivery.request_bodies import PullRecords
from node.service.delivery.request_events import RequestEvent
from node.service.github import repositories
from node.service.github.hooks import ping
from node.service.github.pulls import PullShapes
from node.service.github.values import Json

WRITE_OUT_S = 10.0


class AccessRecords(Protocol):
    """The methods of ``service/access/authorizer.py`` that webhooks need.
    That module belongs to a higher layer."""

    refs: RefTable

    @property
    def state(self) -> AccessState: ...

    @property
    def known(self) -> bool: ...

    @property
    def now(self) -> datetime: ...

    async def try_refresh(self) -> bool: ...


class Superseded(Exception):
    """The event is obsolete, because its repository or its hook has been replaced."""


class Delivery:
    """Builds and sends the events of one node."""

    _pulls: PullRecords
    """The runtime sets it before any delivery."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        access: AccessRecords,
        edges: HookEdges,
    ) -> None:
        self.results = Counter({"ok": 0, "failed": 0})
        """Event counts by result, excluding test events."""
        self._config = env.config
        self._clock = env.clock
        self._storage = storage
        self._cluster = cluster
        self._replicas = replicas
        self._access = access
        self._edges = edges
        self._reader = Reader(env, cluster)
        self._outboxes = Outboxes()

    def subscribe_to_pulls(self, pulls: PullRecords) -> None:
        self._pulls = pulls

    @property
    def key_fingerprint(self) -> str:
        return fingerprint(self._edges.keys()[0])

    def secret(self, name: str, hook: Hook) -> str:
        """Returns the hook's secret.
        During a key rotation, GitHub-format hooks use the old key, and others use the new key."""
        if hook.secret:
            return decrypt_secret(hook.secret, self._edges.keys()) or ""
        return signatures.secret_of(
            self._edges.keys()[0 if hook.format == "github" else -1], id_of(name, hook)
        )

    def encrypted(self, secret: str) -> str:
        return encrypt_secret(secret, self._edges.keys())

    def obstacle(self, hook: Hook) -> str:
        """Returns why this node cannot send events to this hook, or an empty string."""
        unreadable = hook.secret and decrypt_secret(hook.secret, self._edges.keys()) is None
        return self.unlisted(hook) or (Reason.SECRET_UNREADABLE.sentence() if unreadable else "")

    def unlisted(self, hook: Hook) -> str:
        """Returns an error message if ``hook_targets`` does not allow the hook's URL, or an empty
        string."""
        config = self._config
        if hook.target in config.hook_targets:
            return ""
        return f"the target {hook.target} is not in hook_targets of {config.me}"

    def ruling(self, hook: Hook, repository: RepoId, deleted_at: int = 0) -> Ruling:
        """Decides from the local records whether the hook may report this repository."""
        return hook_rights.ruling(
            self._access.state, hook, repository, deleted_at, self._access.now
        )

    async def deliver(
        self, name: str, hook: Hook, repository: RepoId, taken: int, version: int, waiting: Waiting
    ) -> DeliveryResult | Unfinished | None:
        """Sends the changes after version ``taken``, or since the hook's creation if it is 0.
        Returns ``None`` if none exist.

        The caller must have read the access rights from a majority after this node reached
        ``version``. This method then reads the repository from a majority. If the repository was
        not deleted between the two reads, the rights apply to this repository, and not to an
        earlier or later one with the same name.

        Raises:
            Superseded, NodeError: the delivery must be repeated.
        """
        if not hook.active:
            return DeliveryResult(Reception(204, "the hook is inactive"), version)
        past = EventHistory(self._storage.journal, repository)
        start = taken or await past.version_at(hook.since, version)
        if start >= version or not self._may_read(hook, repository, version):
            return None
        listing = self._cluster.catalog.get(repository)
        is_foreign = partial(self._is_foreign, hook, repository, taken > 0)
        if listing and listing.last and listing.pending and is_foreign(listing.last.previous):
            raise Superseded  # the history may not contain the repository's change of owner yet

        replica = await self._replicas.get(repository)
        register = await self._reader.linearizable(replica)
        deleted_at = register.deleted_at_version
        if deleted_at > version or (deleted_at == version and register.exists):
            raise Superseded
        # The history may continue with voter changes after a deletion.
        end = version if register.exists else deleted_at
        outbox = self._outboxes.get(waiting)
        if outbox and (outbox.end < deleted_at or not outbox.fits(hook)):
            outbox = None
        if listing and listing.last and register.exists:
            since = outbox.end if outbox else max(start, deleted_at)
            arrival = await past.arrival(since, register.position.version, is_foreign)
            if arrival > since:
                start = arrival
                outbox = None
        if start >= end:
            return None

        if not taken and start < deleted_at:
            start = 0
        moved = Movement(outbox.end if outbox else start, end)
        if hook.pushes:
            moved = await past.movement(moved.start, end, deleted_at, hook.refs)
        is_live = self._cluster.catalog.lists.is_live(repository)
        if not is_live:
            can_report = hook.pushes and hook.format != "github"
            if not (can_report and await self._reports_deletion(past, repository, moved)):
                # The events that are still waiting are sent if the repository leaves the trash.
                return None
            moved.exists = False
            moved.refs = {}
            moved.changes_left_out = 0

        if self._access.state.hook(name) != hook:
            raise Superseded
        # The cursor also passes notes, or a hook that asks for them later would get the old ones.
        if not (moved.is_event or moved.has_notes or hook.refs or outbox or not hook.pushes):
            return None
        if not self._may_read(hook, repository, 0 if register.exists else deleted_at):
            return None
        if hook.format == "github" and not register.exists:  # it cannot report a deletion
            return DeliveryResult(NOTHING, version)

        outbox = outbox or Outbox(start, hook)
        if hook.format == "github":
            self._outboxes.keep(waiting, outbox)
            await self._outboxes.add_pushes(outbox, past, moved, deleted_at)
        else:
            result = await self._send_movement(name, hook, register, moved, version)
            if not (result.reception.ok and hook.request_events and register.exists and is_live):
                return result
            self._outboxes.keep(waiting, outbox)
            outbox.end = result.version
        if hook.request_events:
            await self._outboxes.add_requests(outbox, past, register, self._pulls)
        return await self._send_due(name, hook, register, outbox)

    async def _send_movement(
        self, name: str, hook: Hook, register: Register, moved: Movement, version: int
    ) -> DeliveryResult:
        """Sends the changes up to ``version`` as one event."""
        last_read = version - moved.changes_left_out
        if hook.format:
            moved.restored = 0  # only gitquorum's own format can tell a receiver to fetch
        if not replace(moved, changes_left_out=0).is_event and moved.exists:
            # The cursor advances, so that statuses and other refs are not read again.
            return DeliveryResult(NOTHING, last_read)

        shown = self._cluster.catalog.lists.shown(register)
        url = self._config.client_url
        if hook.format == "slack":
            body = slack.message(slack.line(moved, shown, url))
        else:
            ref_count = count_without_metadata(register.refs)
            identifier = self._id_of(register.repository)
            body = moved.body(identifier, shown, url, ref_count, register.object_format)
        event_id = f"{register.name} {moved.start} {moved.end} {moved.at_ms}"
        reception = await self._send(name, hook, event_id, body)
        return DeliveryResult(reception, version)

    def _id_of(self, repository: RepoId) -> str:
        cluster = self._cluster
        return event_id_of(repository, cluster.catalog.lists, cluster.peers.identity.id)

    async def test(self, name: str, hook: Hook) -> Reception:
        match hook.format:
            case "github":
                body = msgspec.json.encode(ping(self._config, id_of(name, hook), hook))
            case "slack":
                body = slack.message(f"This is a test of the gitquorum webhook {short_name(name)}.")
            case _:
                body = msgspec.json.encode(
                    {"type": "hook.test", "data": {"hook": short_name(name)}}
                )
        return await self._post(name, hook, "ping", secrets.token_hex(16), body)

    async def _reports_deletion(
        self, past: EventHistory, repository: RepoId, moved: Movement
    ) -> bool:
        """Whether to report a deletion. Each deletion is reported only once, and never after the
        name has been reused, because receivers would then discard the new repository."""
        listing = self._cluster.catalog.get(repository)
        if listing is None or self._cluster.catalog.lists.holder(listing.name):
            return False
        if listing.until_ms and moved.deleted:  # the trash was emptied
            moved = await past.movement(moved.start, moved.end, 0)
            return moved.trashed or bool(moved.changes_left_out)
        return not moved.exists or bool(moved.changes_left_out)

    def _is_foreign(self, hook: Hook, repository: RepoId, has_heard: bool, previous: str) -> bool:
        """Whether the pushes made under the repository's previous name must be hidden from the
        hook.

        A rename updates every hook that lists the repository by name. Such a hook may see the
        earlier pushes in three cases: the owner is unchanged, the hook already had an event for the
        repository, or the hook's creator may read the old owner's repositories.
        """
        access = self._access
        name = self._cluster.catalog.name_of(repository).lower()
        owner = previous.lower().partition("/")[0]
        owner = access.state.present_owner(owner)
        is_same_owner = owner == access.state.present_owner(name.partition("/")[0])
        if is_same_owner:
            return False
        former_patterns = (*patterns_of(previous.lower()), f"{owner}/*")
        if not set(hook.repos).isdisjoint(former_patterns):
            return False
        creator = rules.decide(
            access.state, Credential(maker=hook.by), access.now, Right.READ, RepoId(owner)
        )
        return not (name in hook.repos and (has_heard or creator.answer is Ruling.ALLOWED))

    def _may_read(self, hook: Hook, repository: RepoId, deleted_at: int) -> bool:
        ruling = self.ruling(hook, repository, deleted_at)
        if ruling is Ruling.UNKNOWN or not self._access.known:
            raise ReadUnavailable("the current access rights are not known on this node")
        return ruling is Ruling.ALLOWED

    async def _send_due(
        self, name: str, hook: Hook, register: Register, outbox: Outbox
    ) -> DeliveryResult | Unfinished:
        branch_at = {}
        due = outbox.due(register.head, self._clock.now(), outboxes.TURN_EVENTS_MAX)
        if any(event.ref.startswith("refs/tags/") for event in due):
            branch_at = await offloaded(register.refs, partial(github.branches_by_tip, register))

        async def send(event: Entry) -> Reception | None:
            if isinstance(event, RefEvent):
                return await self._send_ref(name, hook, register, outbox.start, event, branch_at)
            first = event.events[0]
            assert isinstance(first, RequestEvent)
            return await self._send_request(name, hook, register, first)

        return await send_due(outbox, due, register.head, self._clock.now, send)

    async def _send_ref(
        self,
        name: str,
        hook: Hook,
        register: Register,
        start: int,
        event: RefEvent,
        branch_at: Mapping[str, RefName],
    ) -> Reception | None:
        """Returns ``None`` if the event is postponed."""
        key = register.repository
        body = await self._push_event(register, event, branch_at)
        newest = (await self._replicas.get(key)).register
        self._check_current(name, hook, register, newest)

        # If the ref has moved again, another voter may have sent the newer value already.
        # The event waits for that value only once, so that a busy ref is reported too.
        tip = newest.refs[event.ref].oid if event.ref in newest.refs else ZERO_OID
        event.postponed = tip != event.new and not event.postponed
        if event.postponed:
            return None
        event_id = f"{key} {start} {event.ref} {event.new} {event.last.at_ms}"
        return await self._send(name, hook, event_id, body)

    async def _send_request(
        self, name: str, hook: Hook, register: Register, event: RequestEvent
    ) -> Reception:
        """Reads the texts with a majority, so that none is sent after its deletion."""
        key = register.repository
        newest = await self._reader.linearizable(await self._replicas.get(key))
        self._check_current(name, hook, register, newest)
        present = await self._pulls.present(newest, event.number, event.act.id)
        self._check_current(name, hook, register, newest)

        repository = self._shown(newest, event.at_ms)
        shapes = PullShapes(self._config, self._access.state, key, repository)
        if event.act.event == MERGE_GROUP:
            body = await self._merge_group_event(hook, newest, shapes, event, present.pull)
        else:
            body = request_bodies.body(hook.format, self._id_of(key), shapes, event, present)
        if body is None:
            return NOTHING
        return await self._send(name, hook, event.id, body, event.act.event)

    async def _merge_group_event(
        self, hook: Hook, register: Register, shapes: PullShapes, event: RequestEvent, pull: Pull
    ) -> bytes | None:
        group = merge_groups.MergeGroup.of(event, pull)
        if group is None:
            return None
        await self._write_out(register)
        reader = self._storage.store.reader
        added = await commits.added(reader, register.name, ZERO_OID, group.commit, group.parent)
        identifier = self._id_of(register.repository)
        return merge_groups.body(hook.format, identifier, shapes, event, pull, group, added.head)

    async def _write_out(self, register: Register) -> None:
        key = register.repository
        replica = await self._replicas.get(key)
        if not await replica.write_out(register.position.version, WRITE_OUT_S, patient=True):
            raise ReadUnavailable(f"this node cannot write the files of {key} now")

    def _check_current(self, name: str, hook: Hook, register: Register, newest: Register) -> None:
        """Raises ``Superseded`` if the delivery that began at ``register`` must not go on."""
        is_deleted = newest.deleted_at_version != register.deleted_at_version
        is_replaced = self._access.state.hook(name) != hook
        if is_deleted or is_replaced or not self._may_read(hook, register.repository, 0):
            raise Superseded

    def _shown(self, register: Register, at_ms: int) -> Json:
        access = self._access.state
        name = access.lists.shown(register)
        return repositories.repository(
            self._config, register.repository, name, register.head, access, at_ms // 1000
        )

    async def _push_event(
        self, register: Register, event: RefEvent, branch_at: Mapping[str, RefName]
    ) -> bytes:
        head = register.head
        ref = event.ref
        await self._write_out(register)
        base = register.refs[head].oid if ref != head and head in register.refs else ZERO_OID
        reader = self._storage.store.reader
        added = await commits.added(reader, register.name, event.before, event.new, base)

        tagged = None
        if added.head and ref.startswith("refs/tags/"):
            tagged = branch_at.get(added.head.oid)
        push = github.push(
            repository=self._shown(register, event.last.at_ms),
            sender=repositories.user(self._config, event.last.pusher),
            ref=ref,
            old=event.before,
            new=event.new,
            added=added,
            base=base,
            base_ref=tagged,
        )
        return msgspec.json.encode(push)

    async def _send(
        self, name: str, hook: Hook, event: str, body: bytes, kind: str = PUSH
    ) -> Reception:
        reception = await self._post(name, hook, kind, event, body)
        self.results["ok" if reception.ok else "failed"] += 1
        return reception

    async def _post(self, name: str, hook: Hook, kind: str, event: str, body: bytes) -> Reception:
        obstacle = self.obstacle(hook)
        if obstacle:
            return Reception(0, obstacle)
        at_s = self._cluster.peers.clock.wall_ms() // 1000
        as_form = hook.content_type != "json"
        body = urlencode({"payload": body}).encode() if as_form else body
        headers = signatures.headers_of(self._edges.keys(), id_of(name, hook), event, at_s, body)
        if as_form:
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        if hook.format == "github":
            headers |= github.headers_of(
                self.secret(name, hook), id_of(name, hook), kind, event, body
            )
        return await self._edges.receivers.post("".join(split_url(hook.url)), headers, body)
