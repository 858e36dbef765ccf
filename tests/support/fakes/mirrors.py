"""Fakes for push mirrors: another host in memory, for clusters on simulated time."""

import asyncio
from collections import Counter

from node.common.ports.mirrors import Cause, MirrorEdges, MirrorFailed
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, TxnId
from node.records.access.edit import HookAbsent, new_hook
from node.records.access.hooks.hooks import Hook, hook_name
from node.records.access.state import AccessState
from node.service.hooks.mirror_states import MirrorState, MirrorStates


class FakeHost:
    """The other host. Its repositories are tables of refs by URL, which check a push's leases."""

    def __init__(self):
        self.repositories = {}
        self.tokens = {"secret-token"}
        self.protected = set()
        """Refs for which it refuses the whole push."""
        self.away = False
        self.requests = Counter()
        """The number of requests of each node."""
        self.writes = []
        """Each accepted write, as (URL, ref, new value)."""
        self.before_push = None
        """An async function of the node, which delays a push on its way."""

    async def refs_for(self, node, remote):
        self.requests[node] += 1
        await asyncio.sleep(30 if self.away else 0.01)
        if self.away:
            raise MirrorFailed(Cause.TARGET_UNREACHABLE, "the target did not answer")
        if remote.token not in self.tokens:
            raise MirrorFailed(Cause.TOKEN_REFUSED, "the target refuses the token")
        if remote.url not in self.repositories:
            raise MirrorFailed(Cause.TARGET_ABSENT, f"{remote.url} does not exist")
        return self.repositories[remote.url]


class FakeTargets:
    """Implements ``ports.Targets`` and ``ports.Outgoing`` for one node.
    A commit descends from those with lower numbers."""

    def __init__(self, host, node):
        self._host = host
        self._node = node

    async def refs(self, remote, object_format):
        return dict(await self._host.refs_for(self._node, remote))

    async def descends(self, register, old, new):
        return int(old, 16) < int(new, 16)

    async def pointed_to(self, register, tips, known):
        return {}

    async def has_lfs_url(self, register):
        return False

    async def size(self, register, tips, known):
        return 100 * len(set(tips).difference(known))

    async def push(self, register, remote, writes):
        host = self._host
        if host.before_push:
            await host.before_push(self._node)
        refs = await host.refs_for(self._node, remote)
        if any(each.ref in host.protected for each in writes):
            return {each.ref: "pre-receive hook declined" for each in writes}
        refused = {}
        for ref, lease, new in writes:
            if refs.get(ref, ZERO_OID) != lease:
                refused[ref] = "stale info"
                continue
            host.writes.append((remote.url, ref, new))
            refs[ref] = new
            if new == ZERO_OID:
                del refs[ref]
        return refused

    async def close(self):
        """Does nothing, because there are no connections."""


class MemoryDataStamp:
    """Implements ``ports.DataStampFile`` in memory."""

    def __init__(self):
        self.stamp = None

    async def load(self):
        return self.stamp

    async def save(self, stamp):
        self.stamp = stamp


def unused_edges():
    """Returns the adapters for a node that has no mirrors."""
    targets = FakeTargets(FakeHost(), "")
    return MirrorEdges(targets, targets, MemoryDataStamp())


class FakeMirrors:
    """Replaces ``MirrorService`` for tests of the REST API. It always has exactly one mirror,
    ``github``."""

    _GITHUB = Hook(
        "https://github.com/alice/{name}.git", ("alice/*",), "alice", 0, "mirror", owned=True
    )
    _DONE = Outcome(OutcomeKind.COMMITTED, TxnId("tx-1"), 2)

    async def add(self, by, name, url, repos, token, refs=()):
        hook = new_hook(AccessState(), hook_name(name), url, repos, "alice", 0, "mirror")
        return hook, self._DONE

    async def states(self, by, repository="", after="", limit=1):
        return MirrorStates([await self.state(by, "github")])

    async def state(self, by, name):
        if name != "github":
            raise HookAbsent(name, mirror=True)
        return MirrorState(name, self._GITHUB)

    async def remove(self, by, name, *_):
        await self.state(by, name)
        return self._DONE

    set_token = overwrite = retry = resume = remove
