"""Recovers a repository that has lost a majority of its voters, from this node's copy.

No quorum could sign a handover, so the old ID is abandoned. Old voters that come back do not know
the new ID. The repository's state determines which data is kept:

    live, trash             The copy continues under a new ID (``successor.py``), with the same
                            name, state and outposts.
    outpost                 Its unsent pushes become conflict refs at home
                            (``outposts/salvage.py``). If this node cannot write them there, the
                            copy continues as a repository of its own.
    any other, or no copy   Nothing is kept.

The same procedure recovers a repository that still has a majority but has lost its history on all
nodes.

The last step is a single write to the list of repositories. No label can be written (N5). The new
ID is derived from the copy's position, so a repeated request resumes the work. The old copies stay
on their disks.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace

import structlog

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers
from node.common.ports.errors import PackRefused, ReadUnavailable, RepositoryAbsent
from node.common.tasks import offloaded
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind, Label, Request
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import visible
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.state import AccessState
from node.records.catalog import hook_edits
from node.records.catalog import recovery_edits as edits
from node.records.catalog.index import Kind
from node.records.catalog.references import reference_in
from node.records.catalog.repositories import Event, Listing, Lists
from node.records.catalog.repository_edits import Tags
from node.service.access.authorizer import Access
from node.service.outposts.carrier import Carrier
from node.service.outposts.salvage import Salvage, unsent_refs
from node.service.quorum_loss.reports import RecoveryRefused, RecoveryReport, Stored
from node.service.quorum_loss.successor import Successors
from node.service.quorum_loss.survey import Survey, recover_command
from node.service.read.reads import Consistency, Reads
from node.service.records.writer import RecordWriter
from node.service.write.request import WriteRequest, always, new_header
from node.service.write.writes import Writes

REFS_SHOWN = 20
NAMESAKES_SHOWN = 8

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Job:
    """A recovery request that has passed validation."""

    actor: str
    accept_loss: bool
    stored: Stored
    listing: Listing
    source: Register
    """The copy to keep. If no copy is left, this is an empty register with ``exists=False``."""
    report: RecoveryReport
    """The initial report, which describes a recovery that keeps no data."""
    missing: frozenset[LargeFile] = frozenset()


class RecoveryService:
    """Plans and runs the recovery of repositories that have lost a majority of their voters."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        transfers: Transfers,
        replicas: Replicas,
        access: Access,
        reads: Reads,
        writes: Writes,
        writer: RecordWriter,
        carrier: Carrier,
    ) -> None:
        self._env = env
        self._store = storage.store
        self._cluster = cluster
        self._transfers = transfers
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._access = access
        self._reads = reads
        self._writes = writes
        self._writer = writer
        self._carrier = carrier
        self._successors = Successors(env, cluster, replicas, writes, writer)
        self._survey = Survey(env.config, storage, cluster, replicas)
        self.stranded = self._survey.stranded
        self.stored = self._survey.stored

    async def recover(
        self, actor: str, name: RepositoryName, *, accept_loss: bool, by_id: bool = False
    ) -> RecoveryReport:
        """Runs the next recovery steps. Repeat the call until it reports "done". Without
        ``accept_loss``, it is a dry run.

        Raises:
            RecoveryRefused, RepositoryAbsent, ReadUnavailable.
        """
        repository, listing = await self._find(name, by_id)
        stored = await self._survey.examine(repository, silent_too=True)
        if listing.state == "abandoned":
            return replace(_empty_report(stored), state="done")
        if stored.has_majority:
            if listing.state not in ("live", "trash") or repository not in self._transfers.unfilled:
                answering = ", ".join(stored.answering)
                hint = "" if by_id else self._namesakes(repository)
                raise RecoveryRefused(
                    "the repository needs no recovery: "
                    f"a majority of its voters answers ({answering}){hint}"
                )
            stored = await self._frozen(actor, stored, listing, accept_loss)

        first = await self._survey.prerequisite(stored) if accept_loss else None
        if first:
            raise RecoveryRefused(
                f"{first.reference} must be recovered first: {recover_command(first)}"
            )
        if listing.state not in ("live", "trash", "outpost"):
            nothing = Register(repository, listing.voters)
            job = _Job(actor, accept_loss, stored, listing, nothing, _empty_report(stored))
            return await self._give_up(job)

        if stored.has_majority and stored.source is None:
            raise RecoveryRefused(
                "no reachable node has a usable copy of the repository; try again"
            )
        successor = None if stored.source else await self._survey.best_successor(repository)
        holder = stored.rolled_back
        if stored.source is None and successor is None and holder:
            raise RecoveryRefused(
                f"{holder} still has an old copy; to use it, run: "
                f"{self._survey.rejoin_command(holder)}"
            )

        job = await self._job(actor, accept_loss, stored, listing, successor)
        if successor and successor.has_majority:
            return await self._continue(job, successor.id)
        if listing.state == "outpost" and not successor:
            report = await self._salvage(job)
            if report:
                return report
        # Outposts need a home repository, even if it is empty (H11).
        if not (job.source.exists or listing.outposts):
            self._check_drained(stored)
            return await self._give_up(job)
        return await self._continue(job, None)

    # ------------------------------------------------------------ checks

    async def _find(self, name: RepositoryName, by_id: bool) -> tuple[RepoId, Listing]:
        catalog = self._catalog
        if not catalog.complete or name.key == ACCESS_REPOSITORY.key:
            raise RecoveryRefused(
                f"every node stores {name}: start the lost nodes with empty disks, "
                "and use gitquorum rejoin"
            )
        try:
            await catalog.refresh()
        except ReadUnavailable as error:
            raise ReadUnavailable(
                f"{ACCESS_REPOSITORY}: {error}; if its voters are permanently lost, use --all"
            ) from error
        repository = name.key if by_id else catalog.id_of(name.key)
        listing = catalog.get(repository)
        if listing is None and by_id:
            raise RepositoryAbsent(f"no repository has the ID {repository}")
        if listing is None or (not by_id and listing.state in ("abandoned", "recovering")):
            raise RepositoryAbsent(f"repository {name} does not exist")
        return repository, listing

    def _check_drained(self, stored: Stored) -> None:
        """Refuses the recovery if an unresponsive voter is not drained.
        That voter may just be rebooting with the last copy."""
        silent = self._cluster.peers.heartbeats.unanswering.intersection(stored.voters)
        active = ", ".join(
            sorted(node for node in silent if self._cluster.nodes.state(node) == "active")
        )
        if active:
            raise RecoveryRefused(
                f"no copy is reachable: start {active}, "
                "or first run 'gitquorum node drain' for each node"
            )

    async def _frozen(
        self, actor: str, stored: Stored, listing: Listing, accept_loss: bool
    ) -> Stored:
        """Requires a repository with a majority to be archived or trashed, and waits until this
        node has all its pushes.

        This method writes a label. The label forces every node to load the archived flag before it
        checks another push (N5).
        """
        name = RepositoryName.parse(stored.id)
        if not self._is_frozen(self._access.state, listing):
            way = (
                "move it to the trash first; see: gitquorum repo trash, "
                f"and gitquorum repo delete {listing.name}"
            )
            if not self._access.open:
                way = f"archive it first: gitquorum repo edit {listing.name} --archived"
            raise RecoveryRefused(
                f"cannot recover the repository while it still accepts pushes; {way}"
            )

        if accept_loss and not self._survey.successors(stored.id):
            # Webhooks ignore this label.
            label = Label(self._catalog.version, Event("erased", listing.name, listing.name).text)
            request = Request(*new_header(self._env, actor), label=label)
            outcome = await self._writes.submit(
                WriteRequest(ChangeKind.LABEL, name, request, always)
            )
            if outcome.kind is not OutcomeKind.COMMITTED:
                raise ReadUnavailable(
                    f"pushes to the repository could not be stopped: {outcome.reason}; try again"
                )
        await self._reads.read(name, Consistency.LINEARIZABLE)
        return await self._survey.examine(stored.id)

    def _is_frozen(self, access: AccessState, listing: Listing) -> bool:
        """Whether the repository refuses all pushes.
        A cluster with open access ignores the archived flag."""
        if listing.state == "trash":
            return True
        return not self._access.open and access.named(listing.key).archived

    def _namesakes(self, repository: RepoId) -> str:
        """Lists the earlier repositories with this name, which the operator may have meant."""
        lists = self._catalog.lists
        found = []
        listing = lists.get(repository)
        for _ in range(NAMESAKES_SHOWN):
            if listing is None:
                break
            earlier = listing.follows
            listing = lists.get(earlier)
            if listing is not None and listing.state != "abandoned":
                found.append(reference_in(lists, earlier))
        return f"; its name was used before by {', '.join(found)}" if found else ""

    async def _job(
        self,
        actor: str,
        accept_loss: bool,
        stored: Stored,
        listing: Listing,
        successor: Stored | None,
    ) -> _Job:
        """Builds the job.
        Refuses unless this node has the best copy of ``successor`` (if given) or of ``stored``."""
        holder = successor or stored
        nothing = Register(stored.id, VoterSet(stored.voters))
        report = _empty_report(stored)
        job = _Job(actor, accept_loss, stored, listing, nothing, report)
        if holder.source is None or (successor and successor.has_majority):
            return job
        own = next((each for each in holder.copies if each.node == self._env.config.me), None)
        if own and own.set_aside:
            raise RecoveryRefused(
                f"the copy on {own.node} is set aside: {own.set_aside}; use --from {holder.source}"
            )
        if own is None or own.version < holder.version:
            raise RecoveryRefused(
                f"{holder.source} has a newer copy, at version {holder.version}: "
                f"use --from {holder.source}"
            )

        replica = await self._replicas.get(holder.id)
        source = replica.register
        doubt = replica.voter.record.in_doubt
        missing = await self._store.files.lacking(
            [each.file for each in source.files.values() if not each.file.upload]
        )
        requests = doubt.requests if doubt else ()
        in_doubt = tuple(update.ref for request in requests for update in request.updates)
        report = replace(report, refs_in_doubt=in_doubt[:REFS_SHOWN], missing_files=len(missing))
        return replace(job, source=source, missing=frozenset(missing), report=report)

    # ------------------------------------------------------------ the three outcomes

    async def _give_up(self, job: _Job) -> RecoveryReport:
        return await self._finish(
            job, job.report, lambda lists: edits.abandoned(lists, [job.stored.id])
        )

    async def _continue(self, job: _Job, made: RepoId | None) -> RecoveryReport:
        """Moves the repository to a new ID. ``made`` is the ID of a copy that an earlier recovery
        attempt created, if any."""
        stored = job.stored
        old_id = job.stored.id
        dead = self._survey.undrained(stored)
        if dead:
            raise RecoveryRefused(
                f"cannot place copies on lost nodes ({', '.join(dead)}): "
                "run 'gitquorum node drain' for each node first"
            )
        new_id = made or edits.successor_id(
            old_id, f"{self._env.config.me} {job.source.position.digest}"
        )
        name = stored.name
        if stored.home_id:
            owner, _, _ = stored.name.partition("/")
            _, _, short_id = new_id.partition("/")
            name = f"{owner}/{short_id}"
        refs = len(await offloaded(job.source.refs, lambda: visible(job.source.refs)))
        report = replace(job.report, new_id=new_id, refs=refs, kept_in=name)
        if job.accept_loss:
            if not made:
                await self._successors.make(job.actor, old_id, new_id, job.source, job.missing)
            if not await self._successors.is_replicated(new_id):
                return replace(report, state="copying")
        names = [old_id, *await self._catalog.having(Kind.ALIAS, old_id)]

        def edit(lists: Lists) -> Tags:
            if not stored.home_id:
                return edits.succeeded(lists, old_id, new_id, names)
            if lists.holder(name):
                raise RecoveryRefused(
                    f"the name {name} is in use by another repository: rename that repository"
                )
            return edits.detached(lists, old_id, new_id, name)

        return await self._finish(job, report, edit)

    async def _salvage(self, job: _Job) -> RecoveryReport | None:
        """Saves an outpost's refs in its home repository.
        Returns ``None`` if they need a repository of their own instead."""
        stored = job.stored
        outpost = job.source
        assert stored.home_id is not None, "every outpost has a home"
        if not outpost.exists:
            return None
        unsent = len(await unsent_refs(outpost))
        report = replace(job.report, refs=unsent, kept_in=stored.name if unsent else "")
        if unsent and self._survey.successors(stored.id):
            return None

        replica = await self._replicas.get(stored.home_id)
        if not (
            replica.has_copy or replica.votes or self._catalog.keeps_read_replica(stored.home_id)
        ):
            return None if unsent else await self._give_up(job)
        if not job.accept_loss:
            return report
        if not replica.has_copy:
            return replace(report, state="copying")
        home = await self._reads.read(
            RepositoryName.parse(stored.home_id), Consistency.LINEARIZABLE
        )
        outpost = replace(
            outpost, files=outpost.files.changed({file.sha256: None for file in job.missing})
        )
        salvage = Salvage(self._store, self._carrier, stored.region, outpost, home)
        with suppress(PackRefused):
            kept = await salvage.keep_unsent()
            kept += await salvage.keep_forgotten()
            report = replace(report, refs=kept, kept_in=stored.name if kept else "")
            return await self._give_up(replace(job, report=report))
        return None

    async def _finish(
        self, job: _Job, report: RecoveryReport, edit: Callable[[Lists], Tags]
    ) -> RecoveryReport:
        """Updates the repository list if the operator has accepted the loss.
        Abandons copies from other recovery attempts."""
        if not job.accept_loss:
            return report
        old_id = job.stored.id

        def change(access: AccessState) -> Tags:
            if access.lists.get(old_id) != job.listing:
                raise RecoveryRefused("the repository was renamed, deleted or recovered meanwhile")
            if job.stored.has_majority and not self._is_frozen(access, job.listing):
                raise RecoveryRefused("the repository is no longer archived")
            tags = edits.abandoned(
                access.lists,
                (each for each in self._survey.successors(old_id) if each != report.new_id),
            )
            if not job.stored.home_id:
                tags |= hook_edits.tags_of(hook_edits.disarmed(access, old_id))
            return tags | edit(access.lists.updated(tags))

        await self._writer.change(job.actor, change)
        log.warning(
            "repository recovered", repository=old_id, version=report.version, kept=report.new_id
        )
        return replace(report, state="done")


def _empty_report(stored: Stored) -> RecoveryReport:
    newer = [
        each.node for each in stored.copies if each.set_aside and each.version > stored.version
    ]
    if stored.source and stored.rolled_back:
        newer.append(stored.rolled_back)
    return RecoveryReport(
        state="planned",
        old_id=stored.id,
        new_id=None,
        version=stored.version,
        refs=0,
        lost_voters=tuple(node for node in stored.voters if node not in stored.answering),
        refs_in_doubt=(),
        missing_files=0,
        old_state=stored.state,
        reference=stored.reference,
        kept_in="",
        old_copies=tuple(sorted(each.node for each in stored.copies)),
        unusable_copies=tuple(newer),
    )
