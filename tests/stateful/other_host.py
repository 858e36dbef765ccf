"""The host to which push mirrors push. It outlives every cluster, creates a repository at its first
use, and notes each request that a mirror must not make."""

from collections import defaultdict

from node.common.ports.mirrors import MirrorEdges
from node.protocol.model.ids import ZERO_OID
from node.storage.data_stamp import DiskDataStamp
from tests.longruns.accidents.deployment import Violation
from tests.stateful.limits import MIRROR_ORIGIN
from tests.support.fakes.mirrors import FakeHost, FakeTargets


class OtherHost(FakeHost):
    """Each mirror has URLs and tokens of its own, which begin with its name."""

    def __init__(self):
        super().__init__()
        self.tokens = set()
        self.files = defaultdict(set)
        """The contents of each repository's large files."""
        self.running = set()
        """The mirrors that may make requests. The others are paused or removed."""
        self.permits = set()
        """The values that an admin has said to overwrite, each as (mirror, ref, value)."""
        self.fast_forwards = set()
        """The pairs of an old and a new commit that git has found to be a fast-forward."""
        self.unchecked = []
        """The accepted writes since the last ``check``, each with its mirror and URL."""
        self._problems = []

    def url_of(self, mirror, repository="{name}"):
        return f"{MIRROR_ORIGIN}/{mirror}/{repository}.git"

    def new_token(self, mirror, number):
        """Returns a token for the mirror, and revokes its earlier one."""
        token = f"{mirror}/secret-{number}"
        self.tokens = {each for each in self.tokens if not each.startswith(f"{mirror}/")} | {token}
        return token

    def edges_of(self, machine):
        """Returns the adapters of a node. Only those that would use the network are fakes."""
        targets = _Targets(self, machine)
        return MirrorEdges(targets, targets, DiskDataStamp(machine.config.data_dir))

    async def refs_for(self, node, remote):
        if remote.mirror not in self.running:
            self._problems.append(f"{remote.mirror} may not send, but {node} asks {remote.url}")
        if not remote.url.startswith(f"{MIRROR_ORIGIN}/{remote.token.partition('/')[0]}/"):
            self._problems.append(f"{node} sends the token {remote.token} to {remote.url}")
        self.repositories.setdefault(remote.url, {})
        return await super().refs_for(node, remote)

    def check(self, replaced):
        """A mirror may discard only what a push to the cluster has ``replaced``, or what an admin
        has given up."""
        if self._problems:
            raise Violation(self._problems[0])
        while self.unchecked:
            mirror, url, (ref, old, new) = self.unchecked.pop(0)
            loses_nothing = old == ZERO_OID or (old, new) in self.fast_forwards
            if not (loses_nothing or (ref, old) in replaced or (mirror, ref, old) in self.permits):
                raise Violation(f"{mirror} has discarded {old} at {ref} of {url} without a permit")


class _Targets(FakeTargets):
    def __init__(self, host, machine):
        super().__init__(host, machine.node)
        self._git = machine.store.outgoing

    async def descends(self, register, old, new):
        is_fast_forward = await self._git.descends(register, old, new)
        if is_fast_forward:
            self._host.fast_forwards.add((old, new))
        return is_fast_forward

    async def pointed_to(self, register, tips, known):
        return await self._git.pointed_to(register, tips, known)

    async def is_gitquorum(self, remote):
        return False

    async def upload(self, remote, files, read):
        await self._host.refs_for(self._node, remote)
        for file in files:
            content = b"".join([piece async for piece in read(file)])
            self._host.files[remote.url].add(content)

    async def push(self, register, remote, writes):
        refused = await super().push(register, remote, writes)
        for write in writes:
            if write.ref not in refused:
                self._host.unchecked.append((remote.mirror, remote.url, write))
        return refused
