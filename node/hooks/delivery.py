"""One event on its way: whether the hook may hear it, what it says, its signature, and the request.

Only ``_post`` reaches a receiver, and it checks ``hook_targets`` each time.
"""

import secrets
from collections import Counter

import msgspec

from node.access import rules
from node.access.hooks import PREFIX, Hook, split_url
from node.access.rules import Credential, Right, Ruling
from node.hooks import signatures
from node.hooks.backlog import id_of
from node.hooks.events import Movement, Past
from node.ports.errors import ReadUnavailable
from node.ports.hooks import HookEdges, Reception
from node.ports.service import AccessControl
from node.protocol.ids import RepoId
from node.replica.context import Context
from node.replica.reads import Reader
from node.replica.registry import Registry


class Overtaken(Exception):
    """The repository or the hook is no longer the one that the event was meant for."""


class Delivery:
    """Makes and sends the events of one node."""

    def __init__(self, context: Context, registry: Registry, access: AccessControl, edges: HookEdges) -> None:
        self.told = Counter({"ok": 0, "failed": 0})
        """Events by what their receiver did, without tests."""
        self.key_fingerprint = signatures.fingerprint(edges.key)
        self._context = context
        self._registry = registry
        self._access = access
        self._edges = edges
        self._reader = Reader(context)

    def secret(self, name: str, hook: Hook) -> str:
        return signatures.secret_of(self._edges.key, id_of(name, hook))

    def obstacle(self, hook: Hook) -> str:
        """Why this node sends nothing to this hook, or empty."""
        config = self._context.config
        return "" if hook.target in config.hook_targets else f"the target {hook.target} is not in hook_targets of {config.me}"

    def ruling(self, hook: Hook, on: str) -> Ruling:
        """Whether the hook's maker may read this, by the records that are here."""
        access = self._access
        return rules.decide(access.snapshot, Credential(maker=hook.by), access.today, Right.READ, RepoId(on)).answer

    async def tell(self, name: str, hook: Hook, repository: RepoId, taken: int, version: int) -> Reception | None:
        """Tell what happened after ``taken`` (0: after the hook was made). ``None``: there is nothing to tell this hook.

        The caller has asked a majority for access rights after this node had ``version``. A majority is asked for the
        repository after that. If it was not deleted in between, the rights are those of this repository, and not of an earlier
        or a later one of its name.

        Raises:
            Overtaken, NodeError: nothing was sent.
        """
        past = Past(self._context.journal, repository)
        start = taken or await past.version_at(hook.since, version)
        if start >= version or not self._may_read(hook, repository):
            return None
        register = await self._reader.linearizable(await self._registry.get(repository))
        deleted_at = register.deleted_at_version
        if deleted_at > version or (deleted_at == version and register.exists):
            raise Overtaken
        moved = await past.movement(start if taken or start >= deleted_at else 0, version, deleted_at)
        if self._access.snapshot.hooks.get(name) != hook:
            raise Overtaken
        if not moved.is_event or not self._may_read(hook, repository):
            return None
        return await self._send(name, hook, register.name, moved)

    async def test(self, name: str, hook: Hook) -> Reception:
        body = msgspec.json.encode({"type": "hook.test", "data": {"hook": name.removeprefix(PREFIX)}})
        return await self._post(name, hook, secrets.token_hex(16), body)

    def _may_read(self, hook: Hook, repository: RepoId) -> bool:
        ruling = self.ruling(hook, repository)
        if ruling is Ruling.UNKNOWN or not self._access.known:
            raise ReadUnavailable("access rights are not known")
        return ruling is Ruling.ALLOWED

    async def _send(self, name: str, hook: Hook, repository: str, moved: Movement) -> Reception:
        body = moved.body(repository, self._context.config.client_url)
        reception = await self._post(name, hook, f"{repository} {moved.start} {moved.end}", body)
        self.told["ok" if reception.ok else "failed"] += 1
        return reception

    async def _post(self, name: str, hook: Hook, event: str, body: bytes) -> Reception:
        if obstacle := self.obstacle(hook):
            return Reception(0, obstacle)
        at_s = self._context.peers.heartbeats.wall_ms() // 1000
        headers = signatures.headers_of(self._edges.key, id_of(name, hook), event, at_s, body)
        return await self._edges.receivers.post("".join(split_url(hook.url)), headers, body)
