"""Brings one repository's mirror up to date.

An update lists the target's refs first, and then reads the repository from a majority. What it
writes is therefore at least as new as what it has seen there, and each write has a lease on the
value that it has seen. A sender that is overtaken by another loses its leases.

A lease cannot tell whether a ref has returned to its value in the meantime. An update looks for
that case when it has written, and then writes the newer value at once. If the sender dies before
that, the next update reports a conflict.

The default branch can overtake a slow update. It takes the same steps, but moves no cursor.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from cachetools import FIFOCache
from msgspec import json, structs

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.reads import Reader
from node.cluster.replica.replicas import Replicas
from node.common.crypto.hook_keys import decrypt_secret, encrypt_secret
from node.common.ports.errors import ReadUnavailable
from node.common.ports.hooks import HookEdges
from node.common.ports.mirrors import Cause, MirrorFailed, RefWrite, Remote
from node.common.ports.stored import Stored, as_bytes
from node.common.tasks import cancel_all, offloaded
from node.protocol.messages import HookCursor, MirrorProgress
from node.protocol.model.ids import Digest, Oid, RefName, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.protocol.model.register import Register
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import Hook, short_name
from node.records.access.hooks.mirrors import arming, url_for
from node.records.access.protection.short_names import branches_hidden_by
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.rules import Ruling
from node.records.catalog.restoration import awaits_takeover, held_back
from node.service.delivery.backlog import Comparison, id_of
from node.service.delivery.cursors import rank_of
from node.service.delivery.delivery import WRITE_OUT_S, AccessRecords, Superseded
from node.service.delivery.events import EventHistory
from node.service.delivery.mirrors.failures import Failures
from node.service.delivery.mirrors.history import (
    NO_PROGRESS,
    MirrorHistory,
    Selection,
    Span,
    selection_of,
)
from node.service.delivery.mirrors.plan import Permits, Plan, plan_of
from node.service.delivery.mirrors.problems import Problems
from node.service.delivery.mirrors.writer import MirrorWriter

PASSES_MAX = 3
WATCH_S = 0.25
"""How soon a running update ends when this node learns that its mirror or its right is gone."""
REMEMBERED_MAX = 1000
"""The number of unfinished updates whose progress a node remembers."""
SHARED_BYTES_MAX = 4096
"""The size of the largest progress that becomes part of a cursor. Only the sender knows a larger
one. If that node restarts, the next update can undo a deletion or a reset at the target, but it
never discards a commit that only the target has."""

Download = Callable[[LargeFile, int], AsyncGenerator[bytes | Stored]]


@dataclass(frozen=True, slots=True)
class Job:
    """One repository to bring up to date on one mirror."""

    name: str
    mirror: Hook
    seen: Register
    """The repository as this node had it when the job began."""
    taken: int
    """The version at which the target was last complete."""
    shared: MirrorProgress = NO_PROGRESS
    """The progress in the cursor, which another sender or an earlier process may have made."""
    comparison: Comparison | None = None

    @property
    def checks_all_files(self) -> bool:
        return self.comparison is not None and not self.comparison.has_failed

    @property
    def repository(self) -> RepoId:
        return self.seen.repository

    @property
    def progress_key(self) -> tuple[str, RepoId, int, int]:
        hook = id_of(self.name, self.mirror)
        return hook, self.repository, self.taken, self.seen.deleted_at_version


@dataclass(slots=True)
class Update:
    """What an update has read on both sides, and what it is going to write."""

    job: Job
    remote: Remote
    theirs: Mapping[str, Oid]
    register: Register
    progress: MirrorProgress
    span: Span
    permits: Permits
    is_unsent: Selection
    plan: Plan
    newest: Register
    """The last state whose default branch has had its turn."""


class MirrorDelivery:
    """Updates the mirrors that this node is responsible for."""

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
        self.suspects_rollback = True
        """Nothing is sent until ``service/hooks/mirror_rollbacks.py`` has cleared this."""
        self._config = env.config
        self._clock = env.clock
        self._journal = storage.journal
        self._cluster = cluster
        self._replicas = replicas
        self._access = access
        self._edges = edges
        self._reader = Reader(env, cluster)
        self._download: Download | None = None
        self._progress = FIFOCache[tuple[str, RepoId, int, int], MirrorProgress](REMEMBERED_MAX)
        """By mirror, repository, cursor, and the version of the repository's last deletion."""
        self._failures = FIFOCache[tuple[str, RepoId], tuple[object, Failures]](REMEMBERED_MAX)

    def read_files_with(self, download: Download) -> None:
        """Sets the source of large files, which belongs to a higher layer."""
        self._download = download

    def encrypted(self, url: str, token: str) -> str:
        """Encrypts a token together with its URL, so that it is useless in a record with another
        URL."""
        return encrypt_secret(f"{url} {token}", self._edges.keys())

    def arming(self, since: int) -> str:
        return arming(self._cluster.peers.identity.id, self._access.state.lists, since)

    def hold(self, name: str, mirror: Hook) -> MirrorFailed | None:
        """Returns why this node sends nothing to the mirror, or ``None``."""
        short = short_name(name)
        if awaits_takeover(self._access.state.lists):
            return MirrorFailed(Cause.HELD, held_back("mirrors send nothing"))
        if mirror.armed != self.arming(mirror.since):
            return _paused(short, "the mirror is paused after a restore, a rollback or an import")
        if refusal := self.unlisted(mirror):
            return refusal
        if self._token(mirror) is None:
            return MirrorFailed(
                Cause.TOKEN_UNREADABLE,
                f"the hook.key of {self._config.me} cannot decrypt the token: put the old key on "
                f"every node, or run: gitquorum push-mirror token {short}",
            )
        return None

    def unlisted(self, mirror: Hook) -> MirrorFailed | None:
        if mirror.target in self._config.mirror_targets:
            return None
        return MirrorFailed(
            Cause.NOT_ALLOWED,
            f"the target {mirror.target} is not in mirror_targets of {self._config.me}: "
            "ask an operator to list it in node.toml on every node",
        )

    async def probe(self, remote: Remote) -> None:
        """Raises ``MirrorFailed`` unless the target exists, and the token may push to it."""
        await self._edges.mirrors.targets.refs(remote, None)

    async def close(self) -> None:
        await self._edges.mirrors.targets.close()

    async def deliver(
        self,
        name: str,
        mirror: Hook,
        cursor: HookCursor,
        version: int,
        comparison: Comparison | None = None,
    ) -> int:
        """Updates the target, which was last complete at ``cursor.taken``. Returns the version that
        it has now, which is that one if the mirror does not send this repository.

        Raises:
            MirrorFailed, NodeError, Superseded: the target may have some of the changes.
        """
        repository = cursor.repository
        taken = cursor.taken
        register = (await self._replicas.get(repository)).register
        if not (register.exists and self._covers(name, repository)):
            return taken
        job = Job(name, mirror, register, taken, cursor.progress or NO_PROGRESS, comparison)
        self._check(job)
        is_known = taken > register.deleted_at_version and not comparison
        if is_known and not await self._history(mirror, register).has_news(taken, version):
            return version

        updating = asyncio.create_task(self._update_fully(job))
        try:
            await asyncio.wait([updating], timeout=WATCH_S)
            while not updating.done():
                self._check_running(job)
                await asyncio.wait([updating], timeout=WATCH_S)
            return updating.result()
        except MirrorFailed:
            self.results["failed"] += 1
            raise
        finally:
            await cancel_all([updating])

    async def _update_fully(self, job: Job) -> int:
        for _ in range(PASSES_MAX):
            sent = await self._update(job)
            if sent:
                if sent > job.taken:
                    self.results["ok"] += 1
                self._failures.pop((job.name, job.repository), None)
                return sent
        raise Superseded

    async def _update(self, job: Job) -> int | None:
        """Returns the version that was sent, or ``None`` if another pass must follow."""
        update = await self._prepare(job)
        register = update.register
        plan = update.plan
        failures = self._failures_of(job, update.remote)
        writer = self._writer(update, failures)
        await writer.send_refs(plan.writes)
        written = [each for each in plan.writes if each.ref not in writer.left]
        if await self._has_returned(register, written):
            return None

        history = self._history(job.mirror, register)
        owed = await self._owed_files(register, plan, history, update.span)
        if job.checks_all_files:
            owed |= await self._all_files(register, plan)
        owed = await writer.send_files({**update.progress.owed, **writer.missing, **owed})
        for file in await history.optional([each for each in owed if each not in register.files]):
            del owed[file]
        if writer.left and not failures.refs:
            return None  # the default branch had failed, and has arrived by overtaking

        version = register.position.version
        left = frozenset((*writer.left, *(each.ref for each in plan.conflicts), *plan.withheld))
        if not (left or owed):
            self._progress.pop(job.progress_key, None)
            return version
        progress = _progress_after(update, left, owed)
        self._progress[job.progress_key] = progress
        shown = self._access.state.lists.shown(register)
        problems = Problems(update.remote.mirror, shown, register, failures)
        error = problems.error(plan, update.permits, owed)
        error.has_more = writer.has_more
        error.progress = progress if _can_be_shared(progress) else None
        raise error

    async def _overtake(self, slow: Update, failures: Failures) -> None:
        """Sends the default branch beside a slow update, if it has moved or its retry is due."""
        head = slow.register.head
        present = (await self._replicas.get(slow.job.repository)).register
        has_moved = present.refs.get(head) != slow.newest.refs.get(head)
        if present.head != head or not (has_moved or failures.is_head_due(head, self._clock.now())):
            return
        job = replace(self._check_running(slow.job), seen=slow.register)
        for _ in range(PASSES_MAX):
            update = await self._prepare(job)
            if (update.register.head, update.remote.url) != (head, slow.remote.url):
                raise Superseded
            written = await self._writer(update, failures).send_head(update.plan.writes)
            if not await self._has_returned(update.register, written):
                slow.newest = update.register
                return

    async def _prepare(self, job: Job) -> Update:
        seen = job.seen
        remote = self._remote(job, seen)
        object_format = None if seen.takes_any_format else seen.object_format
        theirs = await self._edges.mirrors.targets.refs(remote, object_format)
        register = await self._read(job, remote)
        version = register.position.version

        progress = self._progress.get(job.progress_key, NO_PROGRESS)
        if register.deleted_at_version < job.shared.version <= version:
            progress = max(progress, job.shared, key=rank_of)
        history = self._history(job.mirror, register)
        start = job.taken or await history.past.version_at(job.mirror.since, version)
        span = await history.span(
            max(start, register.deleted_at_version), version, theirs, progress
        )
        comparison_id = job.comparison.id if job.comparison else ""
        permits = Permits(job.repository, job.taken, job.mirror.overwrite, comparison_id)
        _check_complete(remote, register, span, permits)

        is_new = job.taken <= register.deleted_at_version and not progress.version
        is_first = is_new or span.relabeled or not any(map(history.is_sent, theirs))

        def is_unsent(ref: str) -> bool:
            if is_first or ref in progress.unsent:
                return True
            # A rule that is gone may have kept a tag with a branch's name from being sent.
            return ref not in theirs and any(map(is_branch, branches_hidden_by(ref)))

        def is_branch(ref: RefName) -> bool:
            return ref in register.refs or ref in span.before

        shown = ShownRefs(self._access.state, register)

        def planning() -> Plan:
            hiding = shown.namesakes()
            return plan_of(register.refs, theirs, history.is_sent, span, permits, is_unsent, hiding)

        plan = await offloaded(register.refs, planning)
        await self._find_fast_forwards(register, plan)
        return Update(
            job=job,
            remote=remote,
            theirs=theirs,
            register=register,
            progress=progress,
            span=span,
            permits=permits,
            is_unsent=is_unsent,
            plan=plan,
            newest=register,
        )

    def _writer(self, update: Update, failures: Failures) -> MirrorWriter:
        return MirrorWriter(
            edges=self._edges.mirrors,
            register=update.register,
            remote=update.remote,
            theirs=update.theirs,
            with_files=update.plan.known,
            failures=failures,
            read=self._read_file,
            check=partial(self._check, update.job),
            overtake=partial(self._overtake, update, failures),
            now=self._clock.now,
        )

    def _failures_of(self, job: Job, remote: Remote) -> Failures:
        """Failures count only for one record and one target, so an admin's change ends them."""
        key = (job.name, job.repository)
        scope = (job.mirror, remote.url, job.seen.deleted_at_version)
        earlier, failures = self._failures.get(key, (None, None))
        if failures is None or earlier != scope:
            failures = Failures()
        self._failures[key] = scope, failures
        return failures

    async def _owed_files(
        self, register: Register, plan: Plan, history: MirrorHistory, span: Span
    ) -> dict[Digest, str]:
        """Returns the large files that the target may lack although it has their refs. An
        optional file may have been uploaded here after its ref was sent."""
        outgoing = self._edges.mirrors.outgoing
        owed = await outgoing.pointed_to(register, plan.tips, plan.known) if plan.tips else {}
        late = await history.optional(span.uploaded)
        if late:
            tips = {each.oid for ref, each in register.refs.items() if history.is_sent(ref)}
            paths = await outgoing.pointed_to(register, tips, ()) if tips else {}
            owed |= {file: paths[file] for file in late if file in paths}
        return owed

    async def _all_files(self, register: Register, plan: Plan) -> dict[Digest, str]:
        """Returns the large files that earlier updates have sent. The target may have lost them."""
        if not (register.files and plan.known):
            return {}
        paths = await self._edges.mirrors.outgoing.pointed_to(register, plan.known, ())
        return {file: path for file, path in paths.items() if file in register.files}

    def _history(self, mirror: Hook, register: Register) -> MirrorHistory:
        repository = register.repository
        access = self._access.state
        name = access.lists.name_of(repository)

        def is_elsewhere(former: str) -> bool:
            has_same_owner = former.lower().partition("/")[0] == name.lower().partition("/")[0]
            return not has_same_owner or url_for(mirror, former) != url_for(mirror, name)

        return MirrorHistory(
            EventHistory(self._journal, repository),
            selection_of(mirror),
            frozenset(access.repository(repository).lost_files),
            is_elsewhere,
            partial(self._edges.mirrors.outgoing.has_lfs_url, register),
        )

    async def _read(self, job: Job, remote: Remote) -> Register:
        """Reads the repository from a majority, and then the rights. A push that follows the
        removal of the mirror, or a transfer, is therefore never sent."""
        replica = await self._replicas.get(job.repository)
        register = await self._reader.linearizable(replica)
        if not await self._access.try_refresh():
            raise ReadUnavailable("a majority has not confirmed the access rights")
        self._check(job)
        is_same = register.exists and register.deleted_at_version == job.seen.deleted_at_version
        if not is_same or self._remote(job, register) != remote:
            raise Superseded
        listing = self._access.state.lists.get(register.repository)
        if (
            listing
            and listing.last
            and register.labeled <= listing.last.version
            and listing.pending
        ):
            raise Superseded  # the history does not show the repository's new name yet
        if not await replica.write_out(register.position.version, WRITE_OUT_S, patient=True):
            raise ReadUnavailable("this node cannot write the repository's files now")
        return register

    async def _find_fast_forwards(self, register: Register, plan: Plan) -> None:
        for write in plan.if_ancestor:
            loses_nothing = await self._edges.mirrors.outgoing.descends(
                register, write.lease, write.new
            )
            (plan.writes if loses_nothing else plan.conflicts).append(write)

    async def _has_returned(self, sent: Register, written: Sequence[RefWrite]) -> bool:
        """Whether a written ref has since returned here to the value of its lease.
        Another sender may then have finished before the write arrived."""
        if not written:
            return False
        leases = {each.ref: each.lease for each in written}
        newest = await self._reader.linearizable(await self._replicas.get(sent.repository))
        history = MirrorHistory(EventHistory(self._journal, sent.repository), leases.__contains__)
        span = await history.span(sent.position.version, newest.position.version, leases)
        return bool(span.own)

    def _covers(self, name: str, repository: RepoId) -> bool:
        access = self._access.state
        is_live = access.lists.is_live(repository)
        return is_live and name in hook_rights.covering(access, repository, 0)

    def _check_running(self, job: Job) -> Job:
        """Raises if a running transfer must be broken off. It outlasts an edit of the mirror, and a
        time in which the rights are unknown. Returns the job with the mirror's present record."""
        present = self._access.state.hook(job.name)
        if present is None or (present.since, present.url) != (job.mirror.since, job.mirror.url):
            raise Superseded
        edited = replace(job, mirror=present)
        with suppress(ReadUnavailable):
            self._check(edited)
        return edited

    def _check(self, job: Job) -> None:
        """Raises unless this node's records still let the mirror send the repository."""
        access = self._access
        is_edited = access.state.hook(job.name) != job.mirror
        is_changed = is_edited or not self._covers(job.name, job.repository)
        if is_changed or self.suspects_rollback or self.hold(job.name, job.mirror):
            raise Superseded
        ruling = hook_rights.ruling(access.state, job.mirror, job.repository, 0, access.now)
        if ruling is Ruling.UNKNOWN or not access.known:
            raise ReadUnavailable("the current access rights are not known on this node")
        if ruling is not Ruling.ALLOWED:
            raise MirrorFailed(
                Cause.OWNER_DISABLED,
                f"the repository's owner or the mirror's creator, {job.mirror.by}, has lost "
                "access: give that account access again, or run: "
                f"gitquorum push-mirror remove {short_name(job.name)}",
            )

    def _remote(self, job: Job, register: Register) -> Remote:
        mirror = job.mirror
        url = url_for(mirror, self._access.state.lists.shown(register))
        return Remote(short_name(job.name), url, self._token(mirror) or "", mirror.user)

    def _token(self, mirror: Hook) -> str | None:
        url, _, token = (decrypt_secret(mirror.secret, self._edges.keys()) or "").partition(" ")
        return token if url == mirror.url else None

    def _read_file(self, file: LargeFile) -> AsyncGenerator[bytes]:
        assert self._download is not None, "the runtime sets it before it starts"
        return as_bytes(self._download(file, 0))


def _progress_after(
    update: Update, left: Collection[str], owed: Mapping[Digest, str]
) -> MirrorProgress:
    before = update.progress
    after = MirrorProgress(
        version=update.register.position.version,
        number=before.number,
        left={ref: before.left.get(ref, before.version) for ref in left},
        unsent=frozenset(filter(update.is_unsent, left)),
        owed=dict(owed),
    )
    return before if after == before else structs.replace(after, number=before.number + 1)


def _can_be_shared(progress: MirrorProgress) -> bool:
    try:
        is_long = len(progress.left) + len(progress.owed) > SHARED_BYTES_MAX
        return not is_long and len(json.encode(progress)) <= SHARED_BYTES_MAX
    except UnicodeError:  # a file's path need not be UTF-8
        return False


def _paused(mirror: str, what: str, restore: str = "") -> MirrorFailed:
    return MirrorFailed(
        Cause.PAUSED,
        f"{what}, and the target may have the only copy of the newest pushes: fetch them "
        "(see: gitquorum manual run/recovery#get-pushes-back-from-a-mirror), then run: "
        f"gitquorum push-mirror resume {mirror}",
        restore=restore,
    )


def _check_complete(remote: Remote, register: Register, span: Span, permits: Permits) -> None:
    if any(RefName(each[:-1]) in register.refs.folders for each in INCOMPLETE_PREFIXES):
        raise MirrorFailed(
            Cause.INCOMPLETE,
            "the repository is incomplete: "
            "if its import or restore was interrupted, run that again",
        )
    # A restore takes several pushes, and the pause that an admin ends may date from any of them.
    ids = [permits.id_of_restore(version) for version in span.restored]
    if ids and set(ids).isdisjoint(permits.given):
        raise _paused(remote.mirror, "the repository is paused, because it was restored", ids[-1])
