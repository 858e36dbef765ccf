"""Brings one repository's mirror up to date.

An update lists the target's refs first, and then reads the repository from a majority. What it
writes is therefore at least as new as what it has seen there, and each write has a lease on the
value that it has seen. A sender that is overtaken by another loses its leases.

A lease cannot tell whether a ref has returned to its value in the meantime. An update looks for
that case when it has written, and then writes the newer value at once.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from functools import partial
from itertools import filterfalse

from node.access import hook_rights
from node.access.hooks import PREFIX, Hook
from node.access.mirrors import arming, url_for
from node.access.rules import Ruling
from node.catalog.restoration import awaits_takeover, held_back
from node.common.bounded_dict import BoundedDict
from node.common.tasks import offloaded
from node.crypto.hook_keys import decrypt_secret, encrypt_secret
from node.hooks.backlog import id_of
from node.hooks.delivery import WRITE_OUT_S, AccessRecords, Superseded
from node.hooks.events import EventHistory
from node.hooks.mirrors.history import NO_PROGRESS, MirrorHistory, Progress, Span, selection_of
from node.hooks.mirrors.plan import Permits, Plan, plan_of
from node.hooks.mirrors.writer import Writer, refusal_of, some_refs
from node.ports.errors import ReadUnavailable
from node.ports.hooks import HookEdges
from node.ports.mirrors import Cause, MirrorFailed, RefWrite, Remote
from node.ports.stored import Stored, as_bytes
from node.protocol.messages import MirrorConflict
from node.protocol.model.ids import ZERO_OID, RefName, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.protocol.model.register import Register
from node.replica.parts import ClusterView, Environment, Storage
from node.replica.reads import Reader
from node.replica.replicas import Replicas

CONFLICTS_MAX = 100
"""The number of conflicts that are listed for one repository."""
PASSES_MAX = 3
REMEMBERED_MAX = 1000
"""The number of unfinished updates whose progress a node remembers."""

Download = Callable[[LargeFile, int], AsyncGenerator[bytes | Stored, None]]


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
        """Nothing is sent until ``service/admin/mirror_rollbacks.py`` has cleared this."""
        self._config = env.config
        self._journal = storage.journal
        self._cluster = cluster
        self._replicas = replicas
        self._access = access
        self._edges = edges
        self._reader = Reader(env, cluster)
        self._download: Download | None = None
        self._progress = BoundedDict[tuple[str, RepoId, int, int], Progress](REMEMBERED_MAX)
        """By mirror, repository, cursor, and the version of the repository's last deletion."""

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
        short = name.removeprefix(PREFIX)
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
        self, name: str, mirror: Hook, repository: RepoId, taken: int, version: int
    ) -> int:
        """Updates the target, which was last complete at version ``taken``. Returns the version
        that it has now, which is ``taken`` if the mirror does not send this repository.

        Raises:
            MirrorFailed, NodeError, Superseded: the target may have some of the changes.
        """
        register = (await self._replicas.get(repository)).register
        if not (register.exists and self._covers(name, repository)):
            return taken
        self._check(name, mirror, repository)
        is_known = taken > register.deleted_at_version
        if is_known and not await self._history(mirror, repository).has_news(taken, version):
            return version

        try:
            for _ in range(PASSES_MAX):
                if sent := await self._update(name, mirror, register, taken):
                    self.results["ok"] += 1
                    return sent
        except MirrorFailed:
            self.results["failed"] += 1
            raise
        raise Superseded

    async def _update(self, name: str, mirror: Hook, seen: Register, taken: int) -> int | None:
        """Returns the version that was sent, or ``None`` if a lease may have let an old value
        pass."""
        repository = seen.repository
        remote = self._remote(name, mirror, seen)
        object_format = None if seen.takes_any_format else seen.object_format
        theirs = await self._edges.mirrors.targets.refs(remote, object_format)
        register = await self._read(name, mirror, seen, remote)
        version = register.position.version

        key = (id_of(name, mirror), repository, taken, register.deleted_at_version)
        progress = self._progress.get(key, NO_PROGRESS)
        history = self._history(mirror, repository)
        start = taken or await history.past.version_at(mirror.since, version)
        span = await history.span(
            max(start, register.deleted_at_version), version, theirs, progress
        )
        permits = Permits(repository, taken, mirror.overwrite)
        _check_complete(remote, register, span, permits)

        is_new = taken <= register.deleted_at_version and not progress.version
        is_first = is_new or span.relabeled or not any(map(history.is_sent, theirs))

        def is_unsent(ref: str) -> bool:
            return is_first or ref in progress.unsent

        planning = partial(
            plan_of, register.refs, theirs, history.is_sent, span, permits, is_unsent
        )
        plan = await offloaded(register.refs, planning)
        await self._find_fast_forwards(register, plan)

        check = partial(self._check, name, mirror, repository)
        writer = Writer(self._edges.mirrors, register, remote, theirs, check)
        missing = await writer.send_files(plan.tips, plan.known, progress.missing, self._read_file)
        refused = await writer.send_refs(plan.writes)
        if await self._has_returned(register, [w for w in plan.writes if w.ref not in refused]):
            return None

        left = frozenset((*refused, *(each.ref for each in plan.conflicts)))
        owed = frozenset(filterfalse(history.is_lost, missing))
        if not (left or owed):
            self._progress.pop(key, None)
            return version
        self._progress[key] = Progress(version, left, frozenset(filter(is_unsent, left)), owed)
        shown = self._access.state.lists.shown(register)
        raise _left_behind(remote, shown, plan.conflicts, permits, refused)

    def _history(self, mirror: Hook, repository: RepoId) -> MirrorHistory:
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
        )

    async def _read(self, name: str, mirror: Hook, seen: Register, remote: Remote) -> Register:
        """Reads the repository from a majority, and then the rights. A push that follows the
        removal of the mirror, or a transfer, is therefore never sent."""
        replica = await self._replicas.get(seen.repository)
        register = await self._reader.linearizable(replica)
        if not await self._access.try_refresh():
            raise ReadUnavailable("a majority has not confirmed the access rights")
        self._check(name, mirror, seen.repository)
        is_same = register.exists and register.deleted_at_version == seen.deleted_at_version
        if not is_same or self._remote(name, mirror, register) != remote:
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

    def _check(self, name: str, mirror: Hook, repository: RepoId) -> None:
        """Raises unless this node's records still let the mirror send the repository."""
        access = self._access
        is_changed = access.state.hook(name) != mirror or not self._covers(name, repository)
        if is_changed or self.suspects_rollback or self.hold(name, mirror):
            raise Superseded
        ruling = hook_rights.ruling(access.state, mirror, repository, 0, access.now)
        if ruling is Ruling.UNKNOWN or not access.known:
            raise ReadUnavailable("the current access rights are not known on this node")
        if ruling is not Ruling.ALLOWED:
            raise MirrorFailed(
                Cause.OWNER_DISABLED,
                "the repository's owner is disabled or removed: enable the account, or run: "
                f"gitquorum push-mirror remove {name.removeprefix(PREFIX)}",
            )

    def _remote(self, name: str, mirror: Hook, register: Register) -> Remote:
        url = url_for(mirror, self._access.state.lists.shown(register))
        return Remote(name.removeprefix(PREFIX), url, self._token(mirror) or "")

    def _token(self, mirror: Hook) -> str | None:
        url, _, token = (decrypt_secret(mirror.secret, self._edges.keys()) or "").partition(" ")
        return token if url == mirror.url else None

    def _read_file(self, file: LargeFile) -> AsyncGenerator[bytes, None]:
        assert self._download is not None, "the runtime sets it before it starts"
        return as_bytes(self._download(file, 0))


def _paused(mirror: str, what: str, restore: str = "") -> MirrorFailed:
    return MirrorFailed(
        Cause.PAUSED,
        f"{what}, and the target may have the only copy of the newest pushes: fetch them "
        f"(docs/run/recovery.md#get-pushes-back-from-a-mirror), then run: "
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
    restore = permits.id_of_restore(span.restored_at)
    if span.restored_at and restore not in permits.given:
        raise _paused(remote.mirror, "the repository is paused, because it was restored", restore)


def _left_behind(
    remote: Remote,
    repository: str,
    conflicts: Sequence[RefWrite],
    permits: Permits,
    refused: Mapping[str, str],
) -> MirrorFailed:
    """Describes the first of these: conflicts, refused refs, and missing large files."""
    if conflicts:
        verb = "deleted" if conflicts[0].lease == ZERO_OID else "changed"
        return MirrorFailed(
            Cause.CONFLICT,
            f"somebody else has {verb} {some_refs([each.ref for each in conflicts])} at the "
            "target: merge their change here, or discard it with: "
            f"gitquorum push-mirror overwrite {remote.mirror} {repository}",
            conflicts=[
                MirrorConflict(permits.id_of(each), each.ref, each.lease)
                for each in conflicts[:CONFLICTS_MAX]
            ],
        )
    if refused:
        return refusal_of(refused)
    return MirrorFailed(
        Cause.FILES_MISSING,
        "some large files were not sent, because they were never uploaded here; "
        f"see: gitquorum lfs missing {repository}",
    )
