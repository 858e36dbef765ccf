"""One repository, and a mirror's target that refuses names, commits, large files and sizes.

The plan, the writer and the backlog are the real ones. Time is simulated, and skips the event loop
between updates, so an hour is cheap.
"""

import asyncio
from collections import Counter
from dataclasses import dataclass
from types import SimpleNamespace

from node.common.ports.errors import PackRefused
from node.common.ports.mirrors import Cause, MirrorEdges, MirrorFailed, Remote
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.lfs import LargeFile
from node.records.access.hooks.hooks import Hook
from node.service.delivery.backlog import Backlog
from node.service.delivery.mirrors.failures import Failures
from node.service.delivery.mirrors.history import Span
from node.service.delivery.mirrors.plan import Permits, Plan, plan_of
from node.service.delivery.mirrors.problems import Problems
from node.service.delivery.mirrors.writer import MirrorWriter

MAIN = "refs/heads/main"
REPOSITORY = "acme/web"
REMOTE = Remote("copy", "https://other.example.org/web.git", "secret-token")
PERMITS = Permits(REPOSITORY, 0, ())
STALL_S = 600


@dataclass(frozen=True)
class Commit:
    parent: str | None
    size_bytes: int
    file: LargeFile | None


class RefusingHost:
    """Implements ``ports.Targets`` and ``ports.Outgoing``. It refuses a whole push for one ref."""

    def __init__(self):
        self.skipped_s = -asyncio.get_running_loop().time()
        self.is_stalled = False
        self.commits = {}
        self.theirs = {}
        self.files = set()
        self.refusals = Counter()
        self.wasted_bytes = 0
        """The size of all refused pushes and uploads."""
        self.refused = {}
        """The commits and files of those, with their sizes."""
        self.accept_everything()

    @property
    def now(self):
        return asyncio.get_running_loop().time() + self.skipped_s

    def accept_everything(self):
        self.is_broken = False
        self.protected = set()
        self.secrets = set()
        self.stalling = set()
        self.unreadable = set()
        self.push_bytes_max = self.file_bytes_max = 10**12
        self.requires_files = False

    def history(self, tips, known=()):
        """Returns commits, oldest first."""
        found = set()
        for tip in tips:
            at = tip
            while at in self.commits and at not in found:
                found.add(at)
                at = self.commits[at].parent
        return sorted(found.difference(self.history(known) if known else ()))

    def bytes_of(self, commits):
        return sum(self.commits[each].size_bytes for each in commits)

    def files_of(self, commits):
        return {self.commits[each].file for each in commits} - {None}

    async def refs(self, remote, object_format):
        return dict(self.theirs)

    async def descends(self, register, old, new):
        return old in self.history([new])

    async def size(self, register, tips, known):
        return self.bytes_of(self.history(tips, known))

    async def pointed_to(self, register, tips, known):
        commits = self.history(tips, known)
        if self.unreadable.intersection(commits):
            self.refusals["unreadable"] += 1
            raise PackRefused("bad object")
        return {file.sha256: "video.bin" for file in self.files_of(commits)}

    async def next_piece(self, register, tips, known, bytes_max):
        commits = self.history(tips, known)
        if self.bytes_of(commits) <= bytes_max or len(commits) < 2:
            return None
        sizes = {each: self.bytes_of(self.history([each], known)) for each in commits}
        return max((each for each in commits if sizes[each] <= bytes_max), default=commits[0])

    async def is_gitquorum(self, remote):
        return False

    async def upload(self, remote, files, read):
        for file in files:
            if self.is_broken:
                self._refuse("broken", {file: file.size_bytes})
                error = MirrorFailed(Cause.TARGET_FAILED, "status 500")
                error.file = file.sha256
                raise error
            if file.size_bytes > self.file_bytes_max:
                self._refuse("file", {file: file.size_bytes})
                error = MirrorFailed(Cause.FILES_REFUSED, "it is too large")
                error.file = file.sha256
                raise error
            self.files.add(file)

    async def push(self, register, remote, writes):
        self.skipped_s += 0.5
        refs = [each.ref for each in writes]
        commits = self.history([each.new for each in writes], self.theirs.values())
        sizes = {each: self.commits[each].size_bytes for each in commits}
        if self.stalling.intersection(refs):
            self.is_stalled = True
            await asyncio.sleep(STALL_S)
            self.is_stalled = False
            self._refuse("stall", sizes)
            raise MirrorFailed(Cause.TARGET_FAILED, "the transfer is too slow")
        if self.is_broken:
            self._refuse("broken", sizes)
            raise MirrorFailed(Cause.TARGET_FAILED, "status 500", status=500)
        if sum(sizes.values()) > self.push_bytes_max:
            self._refuse("size", sizes)
            raise MirrorFailed(Cause.REFS_REFUSED, "status 413", status=413)
        objections = {
            "protected": self.protected.intersection(refs),
            "secret": self.secrets.intersection(commits),
            "incomplete": self.requires_files and self.files_of(commits) - self.files,
        }
        for reason, applies in objections.items():
            if applies:
                self._refuse(reason, sizes)
                return dict.fromkeys(refs, reason)

        for ref, lease, new in writes:
            assert self.theirs.pop(ref, ZERO_OID) == lease
            if new != ZERO_OID:
                self.theirs[ref] = new
        return {}

    def _refuse(self, reason, sizes):
        self.refusals[reason] += 1
        self.wasted_bytes += sum(sizes.values())
        self.refused |= sizes


class Mirrored:
    """The repository, and the node that sends it."""

    def __init__(self):
        self.host = RefusingHost()
        self.refs = {}
        self.stored = {}
        self.error = None
        self._register = SimpleNamespace(head=MAIN, files=self.stored, pack_bytes=0)
        self._span = Span()
        self._version = 0
        self._updating = None
        self._failures = Failures()
        hook = Hook(REMOTE.url, (REPOSITORY,), "ada", 0, "mirror", owned=True)
        self._backlog = Backlog("hook:copy", hook)

    def commit(self, ref, size_bytes=100, *, onto=None, file_bytes=0):
        commits = self.host.commits
        oid = f"{len(commits) + 1:040x}"
        file = LargeFile(oid[::-1].ljust(64, "f"), file_bytes) if file_bytes else None
        if file:
            self.stored[file.sha256] = SimpleNamespace(file=file)
        commits[oid] = Commit(onto or self.refs.get(ref) or self.refs.get(MAIN), size_bytes, file)
        self.put(ref, oid)
        return oid

    def amend(self, ref):
        return self.commit(ref, onto=self.host.commits[self.refs[ref]].parent)

    def put(self, ref, oid):
        """Sets a ref, or with ``None`` deletes it."""
        self._span.before.setdefault(ref, ZERO_OID)
        self._span.own.add(ref)
        self.refs[ref] = oid
        if oid is None:
            del self.refs[ref]
        self._version += 1
        self._backlog.moved(REPOSITORY, self._version, SimpleNamespace(voters=None), self.host.now)

    @property
    def behind(self):
        return {ref for ref, oid in self.refs.items() if self.host.theirs.get(ref) != oid}

    async def run(self, seconds):
        host = self.host
        end_at = host.now + seconds
        while host.now < end_at:
            if not self._updating and self._backlog.due([REPOSITORY], lambda *_: True, host.now):
                self._updating = asyncio.create_task(self._update())
            if self._updating:
                await asyncio.wait([self._updating], timeout=max(end_at - host.now, 0.1))
                if not self._updating.done():
                    return
                self._updating.result()
                self._updating = None
            host.skipped_s += 1

    def _prepare(self):
        host = self.host
        ours = {ref: SimpleNamespace(oid=oid) for ref, oid in self.refs.items()}
        plan = plan_of(ours, host.theirs, bool, self._span, PERMITS, bool)
        writer = MirrorWriter(
            edges=MirrorEdges(host, host, None),
            register=self._register,
            remote=REMOTE,
            theirs=host.theirs,
            with_files=host.theirs.values(),
            failures=self._failures,
            read=None,
            check=lambda: None,
            overtake=self._overtake,
            now=lambda: host.now,
        )
        return writer, plan.writes

    async def _overtake(self):
        if self.host.theirs.get(MAIN) != self.refs.get(MAIN):
            writer, writes = self._prepare()
            await writer.send_head(writes)

    async def _update(self):
        host = self.host
        version = self._version
        writer, writes = self._prepare()
        await writer.send_refs(writes)
        if writer.left:
            problems = Problems("copy", REPOSITORY, self._register, self._failures)
            self.error = problems.error(Plan(), PERMITS, ())
            self.error.has_more = writer.has_more
            self._backlog.mirror_failed(REPOSITORY, version, self.error, host.now)
        else:
            self.error = None
            self._backlog.seen(REPOSITORY, version, host.now)
