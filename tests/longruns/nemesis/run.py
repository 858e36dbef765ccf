"""One run of the nemesis: starts a cluster and clients, injects faults, lets the cluster recover,
and checks the results."""

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass, field
from math import inf
from pathlib import Path
from typing import Any

from node.protocol.model.object_format import ObjectFormat
from tests.longruns.nemesis.balancer import Balancer
from tests.longruns.nemesis.checks import replicas
from tests.longruns.nemesis.checks.chains import Fault, Violation, check_chains, check_histories
from tests.longruns.nemesis.checks.linearizability import (
    CONFIGURATIONS_MAX,
    Finding,
    Verdict,
    check,
)
from tests.longruns.nemesis.checks.names import FamilyFindings, check_family
from tests.longruns.nemesis.checks.pushes import check_pushes
from tests.longruns.nemesis.checks.refusals import Outage, check_refusals
from tests.longruns.nemesis.checks.repository_model import RepositoryModel, calls_of
from tests.longruns.nemesis.clients import Client, Recorder
from tests.longruns.nemesis.faulty_cluster import FAR, PATIENCE_S, FaultyCluster, is_renamed
from tests.longruns.nemesis.git_client import GitClient
from tests.longruns.nemesis.grants import SETTINGS as GRANT_SETTINGS
from tests.longruns.nemesis.grants import Grants
from tests.longruns.nemesis.history import History, Kind, Outcome
from tests.longruns.nemesis.lag import lag_kind
from tests.longruns.nemesis.long_list import BUILT, lengthen_list
from tests.longruns.nemesis.members import unfinished_moves
from tests.longruns.nemesis.plan import STALLED, Tally, chosen, record_stalls, strike
from tests.longruns.nemesis.pull_workloads import WORKLOADS, PullWorkload
from tests.longruns.nemesis.renames import Family, Renames
from tests.longruns.nemesis.repeats import REPEAT_FAULTS, Repeats
from tests.longruns.nemesis.team import REPOSITORY as TEAM_REPOSITORY
from tests.longruns.nemesis.team import Team
from tests.longruns.nemesis.workload import (
    KIB,
    GitUser,
    Person,
    Repositories,
    sweep,
    write_branches,
)
from tests.support.farm import Client as FarmClient
from tests.support.farm import optional_farm
from tests.support.regions.commits import SHA256_SUFFIX, format_of
from tests.support.regions.ledger import Ledger

PROGRESS_S = 15.0
OURS = (
    *(
        '"alarm"',
        '"machine failed"',
        '"task failed"',
        '"internal error"',
        '"callback failed"',
        '"scrub failed"',
    ),
    '"event": "handler of ',
)
"""Log events that always indicate a bug in gitquorum. No injected fault can excuse them."""
MAINTENANCE = {
    "packs joined": 120,
    "packs swept": 120,
    "replaced packs deleted": 120,
    "bitmap made": 120,
    "taking a snapshot": 600,
    "old history compressed": 1800,  # this needs a repository with more than 1,000 versions
}
"""Maps each maintenance event to a duration in seconds.
A run of that length, at the normal pace, must log the event."""
WRITES_PER_S = 4.0
"""The usual rate of acknowledged writes.
A run on an overloaded machine has fewer, and counts as that much shorter."""
FEWER_BITMAPS = {"GITQUORUM_BITMAP_OBJECTS": "700"}
"""Settings for slow-paced runs.
Without them, nearly every push would rebuild a bitmap on every replica."""
OUTPOSTS = {
    "outposts/always": ("always", "last-writer-wins"),
    f"outposts/cut-off{SHA256_SUFFIX}": ("cut-off", "keep-both"),
}
SIZES = {
    "64 to 512 KiB": (64 * KIB, 512 * KIB),
    "512 KiB to 1 MiB": (512 * KIB, 1024 * KIB),
    "over 1 MiB": (1024 * KIB, inf),
}
ALL_SIZES_WRITES = 2000
"""A run with at least this many acknowledged writes must include a push of every size in
``SIZES``."""
Say = Callable[[str], None]


@dataclass
class Summary:
    """The results of a run. ``bad`` describes what was wrong, and is empty after a good run."""

    seed: int
    git_commit: str
    seconds: float = 0.0
    attempts: int = 0
    acknowledged: int = 0
    acknowledged_over_ssh: int = 0
    pushes_by_format: dict[str, int] = field(default_factory=dict)
    """The number of acknowledged pushes in each object format."""
    pushes_by_size: dict[str, int] = field(default_factory=dict)
    """The number of acknowledged pushes for each of ``SIZES``."""
    aborted: int = 0
    rejected: int = 0
    unknown: int = 0
    unsent: int = 0
    reads: int = 0
    local_reads: int = 0
    reads_failed: int = 0
    far_reads: int = 0
    """The number of reads made in the second region. They are included in ``reads``."""
    read_replicas: int = 0
    """The number of copies in the second region that were compared with the voters at the end."""
    outposts: dict[str, dict[str, int]] = field(default_factory=dict)
    """Counts pushes by repository, then by outcome.
    It covers only repositories that have an outpost."""
    repositories: int = 0
    handovers: int = 0
    renames: dict[str, int] = field(default_factory=dict)
    """The number of renames by outcome, excluding renames to the same name."""
    names_passed: int = 0
    """The number of acknowledged renames that moved a name from one repository to another."""
    pushes_to_renamed: int = 0
    """The number of acknowledged pushes to repositories in the rename workload."""
    delegated: int = 0
    """A lower bound on the number of requests delegated between nodes."""
    answers_dropped: int = 0
    """The number of pushes whose first answer the load balancer kept from git."""
    posts_repeated: int = 0
    """The number of pushes that curl sent again, whether after such a drop or after a node's
    death."""
    posts_repeated_to_another_node: int = 0
    repeats: dict[str, int] = field(default_factory=dict)
    """The number of repeated pushes by the outcome that git reported."""
    repeats_undone: int = 0
    """The number of pushes that another user undid while a copy was bound for an isolated node."""
    team_reports: dict[str, int] = field(default_factory=dict)
    """The number of git's reports to the users who share a token, by what they said about a ref."""
    team_violations: int = 0
    list_indexes_built: int = 0
    grants: dict[str, int] = field(default_factory=dict)
    """The number of grants and revocations by outcome, and of the reads that were checked against
    them."""
    revocation_s: float = 0.0
    """The longest time after a revocation at which a node still allowed a read."""
    pulls: dict[str, int] = field(default_factory=dict)
    """What the workloads with pull requests have counted, such as merges, reviews and races."""
    write_availability: float = 0.0
    """Acknowledged writes as a fraction of attempted writes.
    Unsent and rejected writes are not counted."""
    read_availability: float = 0.0
    faults: dict[str, dict[str, int]] = field(default_factory=dict)
    faults_not_possible: list[str] = field(default_factory=list)
    upkeep: dict[str, int] = field(default_factory=dict)
    """How often each event in ``MAINTENANCE`` was logged."""
    had_to_succeed: int = 0
    """The number of requests during which no fault could justify a refusal."""
    links_stalled_s: float = 0.0
    """How long the nemesis itself held up all links, for lack of CPU time."""
    refusals_justified: int = 0
    refusals_at_limit: int = 0
    """How many of the justified refusals had no excuse but a wait of a minute."""
    refusals_unjustified: int = 0
    refused_but_visible: int = 0
    applied_twice: int = 0
    lost: int = 0
    divergent: int = 0
    non_linearizable: int = 0
    undecided: int = 0
    corrupt: int = 0
    unsettled: int = 0
    odd_answers: int = 0
    certificates: int = 0
    certificates_missing: int = 0
    objects_read: int = 0
    configurations_most: int = 0
    bad: list[str] = field(default_factory=list)

    @property
    def good(self) -> bool:
        return not self.bad

    def json(self) -> dict[str, Any]:
        return asdict(self)


@dataclass(frozen=True)
class RunOptions:
    folder: Path
    seconds: float
    seed: int
    faults: Sequence[str] = ("all",)
    persons: int = 6
    git_users: int = 1
    configurations_max: int = CONFIGURATIONS_MAX
    ssh_users: int = 0
    """The number of SSH clients.
    With them, or with faults of the load balancer, the cluster requires tokens."""
    teammates: int = 2
    """The number of users of stock git who share a token and return to earlier values."""
    broker: bool = True
    placement: bool = False
    long_list: bool = False
    regions: bool = False
    outposts: bool = False
    grants: bool = False
    pulls: bool = False
    pace: float = 1.0
    """Multiplies the clients' pauses."""

    def has_one_history(self, name: str) -> bool:
        return not ((self.placement or self.regions) and name.startswith("churn/"))


async def run(options: RunOptions, say: Say) -> Summary:
    """Performs a run. All child processes are stopped before this function returns or raises."""
    settings = (FEWER_BITMAPS if options.pace > 1 else {}) | (
        GRANT_SETTINGS if options.grants else {}
    )
    cluster = FaultyCluster(
        options.folder,
        placed=options.placement,
        regions=options.regions,
        broker=options.broker,
        settings=settings,
    )
    recorder = Recorder(History(options.folder / "history.jsonl"))
    renames = Renames(cluster, recorder, options.seed)
    balancer = Balancer(cluster.urls, options.seed)
    team = Team(balancer, recorder, options.folder, options.seed, options.teammates)
    repeats = Repeats(team, cluster.urls, options.seed)
    more = [renames.kind] if options.placement else []
    if options.git_users or team.users:
        more += balancer.kinds
    if team.users:
        more += [lag_kind(team), *repeats.kinds]
    kinds, impossible = chosen(options.faults, cluster, more)
    grants = Grants(cluster, recorder, options.seed) if options.grants else None
    pulls = [make(cluster, recorder, options.seed) for make in WORKLOADS] if options.pulls else []
    cluster.closed = (
        options.grants
        or options.pulls
        or bool(options.ssh_users)
        or any(kind.group == "clients" or kind.name in REPEAT_FAULTS for kind in kinds)
    )
    summary = Summary(options.seed, _git_commit(), faults_not_possible=impossible)
    for each in impossible:
        say(f"not possible here: {each}")
    tally = Tally(now=recorder.now)
    repositories = Repositories()
    farm = ExitStack()
    try:
        say(
            f"seed {options.seed}, {options.seconds:g} s, {len(kinds)} kinds of faults, "
            f"data in {options.folder}"
        )
        await cluster.open()
        recorder.authorization = cluster.authorization
        say(f"{len(cluster.members)} nodes run {'with' if cluster.broker else 'without'} a broker")
        if options.long_list:
            await lengthen_list(cluster)
            say("the list of repositories is on disk")
        if cluster.regions:
            summary.bad += await unfinished_moves(cluster)
        ledgers = await _make_outposts(cluster) if options.outposts else []
        if grants:
            await grants.prepare()
        for workload in pulls:
            await workload.prepare()
        if team.users:
            await cluster.insist("POST", "/repos", {"repo_id": TEAM_REPOSITORY}, (201, 409))
            await team.open(cluster.token)
            if cluster.closed:
                repeats.user.token = await cluster.new_token(repeats.user.name)
        # The farm blocks, and the links between the nodes run on this event loop.
        client = FarmClient(lambda: list(cluster.urls.values()), cluster.token)
        await asyncio.to_thread(farm.enter_context, optional_farm(client, seed=options.seed))
        began = time.monotonic()
        await _storm(
            options,
            cluster,
            balancer,
            kinds,
            repositories,
            renames,
            team,
            [each for each in (grants, *pulls) if each],
            ledgers,
            recorder,
            tally,
            say,
        )
        summary.seconds = round(time.monotonic() - began, 1)
        say("peace: everything is mended")
        summary.bad += await _end_farm(farm)
        await _log_tail(cluster, repositories, recorder)
        await cluster.count_delegated()
        final_names, unsettled = await renames.settle()
        names = [*(each.name for each in repositories.all), *final_names.values()]
        if team.users:
            names.append(TEAM_REPOSITORY)
            for number in cluster.members:  # A read brings a read replica up to date.
                await cluster.answered(number, f"/repos/{TEAM_REPOSITORY}/refs")
        unsettled += await unfinished_moves(cluster) if cluster.listed else []
        for ledger in ledgers:
            await _judge_outpost(summary, cluster, ledger)
        unsettled += await grants.settle() if grants else []
        for workload in pulls:
            names.append(workload.repository)
            await workload.settle()
        unsettled += await replicas.settled(cluster, names)
        if cluster.broker:
            for number in await cluster.without_broker():
                summary.bad.append(f"node-{number} has not returned to the broker")
        seen = await replicas.look(cluster, names)
        await asyncio.to_thread(_write_chains, seen, options.folder / "changes.jsonl")
        for number in cluster.members:
            code = await cluster.stop(number)
            if code:
                summary.bad.append(f"node-{number} ended with {code} after SIGTERM")
        families = [_check_family(each, recorder, seen) for each in renames.families]
        histories = recorder.history.by_repository()
        histories |= {
            final_names[id_]: own for each in families for id_, own in each.operations.items()
        }
        needed = {
            name: replicas.acknowledged(histories.get(name, []), next(iter(each.values())).changes)
            for name, each in seen.replicas.items()
            if each and options.has_one_history(name)
        }
        say("judging: disks")
        await asyncio.to_thread(replicas.look_at_disks, cluster, seen, needed)
        for workload in pulls:
            minutes = options.seconds / 60
            judged = await asyncio.to_thread(workload.judge, seen, minutes, options.folder)
            summary.pulls |= dict(sorted(judged.counts.items()))
            summary.bad += judged.bad[:20]
    finally:
        await asyncio.to_thread(farm.__exit__, *sys.exc_info())
        await team.close()
        await repeats.user.close()
        if cluster.session is not None:
            await cluster.session.close()
        await cluster.close()
    say("judging: histories")
    _count(summary, recorder, tally, kinds)
    _count_repeats(summary, recorder)
    _judge_refusals(summary, recorder, tally.outages, options.folder / "outages.jsonl")
    _judge(summary, options, recorder, seen, unsettled, families)
    if team.users:
        violations = team.judge(seen.chains.get(TEAM_REPOSITORY, []), tally.outages)
        summary.team_reports = team.counts
        summary.team_violations = len(violations)
        summary.bad += violations[:20]
    if options.placement:
        _judge_renames(summary, cluster, recorder)
    if grants:
        found = grants.judge(options.folder / "grants.json")
        summary.grants = dict(found.counts)
        summary.revocation_s = round(found.stale_s, 2)
        summary.bad += found.bad[:20]
    if cluster.regions:
        _judge_regions(summary, cluster, recorder, seen)
    for number, node in cluster.nodes.items():
        for line in node.log().splitlines():
            if '"level":"error"' in line.replace(" ", "") or "Traceback" in line:
                summary.bad += [f"node-{number} logged: {line[:400]}"] if _is_ours(line) else []
    said = "".join(node.log() for node in cluster.nodes.values())
    summary.upkeep = {event: said.count(f'"{event}"') for event in MAINTENANCE}
    summary.list_indexes_built = said.count(BUILT)
    worked_s = min(options.seconds, summary.acknowledged / WRITES_PER_S) / max(1.0, options.pace)
    due = [event for event, seconds in MAINTENANCE.items() if worked_s >= seconds]
    summary.bad += [f"never: {event}" for event in due if not summary.upkeep[event]]
    return summary


async def _end_farm(farm: ExitStack) -> list[str]:
    try:
        await asyncio.to_thread(farm.close)
    except AssertionError as error:
        return [str(error)]
    return []


def _is_ours(line: str) -> bool:
    """Whether a log line indicates a bug that no injected fault can excuse (docs/reference/log.md).
    An alarm about a damaged replica is not a bug, because the faults flip bits."""
    if '"alarm"' in line and '"damaged' in line:
        return False
    uncaught = '"logger": "asyncio"' in line
    return uncaught or any(event in line for event in OURS)


async def _make_outposts(cluster: FaultyCluster) -> list[Ledger]:
    for name, (writes, policy) in OUTPOSTS.items():
        await cluster.insist(
            "POST", "/repos", {"repo_id": name, "object_format": format_of(name).value}, (201, 409)
        )
        await cluster.insist(
            "PUT", f"/repos/{name}/outposts/{FAR}", {"writes": writes, "policy": policy}
        )
    # An outpost takes no push before its first reconciliation, which the faults could prevent.
    async with asyncio.timeout(PATIENCE_S):
        for name in OUTPOSTS:
            while not await _has_active_outpost(cluster, name):  # noqa: ASYNC110
                await asyncio.sleep(0.5)
    return [Ledger(name, cluster.authorization) for name in OUTPOSTS]


async def _has_active_outpost(cluster: FaultyCluster, name: str) -> bool:
    status, shown = await cluster.get(cluster.far[0], f"/repos/{name}/outposts")
    return status == 200 and [each["state"] for each in shown["outposts"]] == ["active"]


async def _storm(
    options: RunOptions,
    cluster: FaultyCluster,
    balancer: Balancer,
    kinds: Sequence[Any],
    repositories: Repositories,
    renames: Renames,
    team: Team,
    workloads: Sequence[Grants | PullWorkload],
    ledgers: Sequence[Ledger],
    recorder: Recorder,
    tally: Tally,
    say: Say,
) -> None:
    """Runs clients and faults concurrently.
    Afterwards no request is in flight, and all faults are repaired."""
    urls = cluster.urls
    over_ssh = cluster.ssh_urls
    persons = [
        Person(number, options.seed, urls, repositories, recorder)
        for number in range(options.persons + 1)
    ]
    users = [
        GitUser(
            GitClient(f"git-{n}", remotes, recorder, options.folder / f"git-{n}.git"),
            options.seed,
            urls,
            repositories,
        )
        for n, remotes in enumerate(
            [balancer] * options.git_users + [over_ssh] * options.ssh_users, start=1
        )
    ]
    renamers_git = [
        GitClient(f"git-{via}", remotes, recorder, options.folder / f"git-{via}.git")
        for via, remotes, wanted in (
            ("http", balancer, options.git_users),
            ("ssh", over_ssh, options.ssh_users),
        )
        if wanted and options.placement
    ]
    git_clients = [*(user.client for user in users), *renamers_git]
    for client in git_clients:
        await asyncio.to_thread(client.open)
        client.token = await cluster.new_token(client.name) if cluster.closed else ""
    enough = asyncio.Event()
    until = time.monotonic() + options.seconds
    stalls = asyncio.create_task(record_stalls(tally))
    try:
        async with asyncio.TaskGroup() as group:
            for person in persons:
                group.create_task(person.live(enough, options.pace))
            for user in users:
                group.create_task(user.live(enough, options.pace))
            for teammate in team.users:
                group.create_task(team.live(teammate, enough, options.pace))
            if options.placement:
                group.create_task(renames.live(enough, options.pace, renamers_git))
            for workload in workloads:
                group.create_task(workload.live(enough, options.pace))
            writers = [
                group.create_task(write_branches(cluster, each, options.seed, enough, options.pace))
                for each in ledgers
            ]
            group.create_task(sweep(cluster, repositories, options.seed, enough, options.pace))
            progress = group.create_task(_progress(recorder, tally, say))
            async with asyncio.TaskGroup() as fault_groups:
                for name in cluster.fault_groups:
                    fault_groups.create_task(
                        strike(name, kinds, cluster, options.seed, until, tally, say)
                    )
                fault_groups.create_task(asyncio.sleep(options.seconds))
            await _mend(cluster)
            await asyncio.sleep(3)  # allow some writes without faults
            progress.cancel()
            enough.set()
        recorder.odd += [answer for writer in writers for answer in writer.result()]
    finally:
        stalls.cancel()
        for client in (*(person.client for person in persons), *git_clients):
            await client.close()


async def _mend(cluster: FaultyCluster) -> None:
    """Repairs anything that is still broken.
    This is only a safeguard, because each fault cleans up after itself."""
    cluster.network.mend()
    if cluster.broker and cluster.rabbit.endpoints() is None:
        await cluster.broker_start()
    for number in cluster.members:
        node = cluster.nodes[number]
        if node.paused:
            cluster.resume(number)
        if not node.alive:
            await cluster.start(number)


async def _progress(recorder: Recorder, tally: Tally, say: Say) -> None:
    while True:
        await asyncio.sleep(PROGRESS_S)
        outcomes = Counter(
            each.outcome.value for each in recorder.history.operations if each.writes
        )
        reads = sum(
            each.kind in (Kind.READ, Kind.LOCAL_READ) for each in recorder.history.operations
        )
        told = ", ".join(f"{number} {outcome}" for outcome, number in sorted(outcomes.items()))
        say(
            f"{recorder.now():.0f} s: {reads} reads; writes: {told}; "
            f"{sum(tally.fired.values())} faults"
        )


async def _log_tail(cluster: FaultyCluster, repositories: Repositories, recorder: Recorder) -> None:
    """Reads each repository once more on every node.
    A deleted repository is recreated first, to make its history readable."""
    client = Client("last", cluster.urls, recorder)
    try:
        for count, repository in enumerate(repositories.all):
            for attempt in range(30):
                node = cluster.members[(count + attempt) % len(cluster.members)]
                read = await client.read(node, repository.name)
                if read.outcome is Outcome.COMMITTED and read.value is not None:
                    break
                if read.outcome is Outcome.COMMITTED:
                    await client.create(node, repository.name)
                else:
                    await asyncio.sleep(0.5)
        for repository in repositories.all:
            for node in cluster.members:
                await client.read(node, repository.name)
    finally:
        await client.close()


# ---------------------------------------------------------------- judgement


def _count(summary: Summary, recorder: Recorder, tally: Tally, kinds: Sequence[Any]) -> None:
    operations = recorder.history.operations
    writes = Counter(each.outcome for each in operations if each.writes)
    summary.attempts = sum(writes.values())
    summary.acknowledged = writes[Outcome.COMMITTED]
    summary.acknowledged_over_ssh = sum(
        o.writes and o.via == "ssh" and o.outcome is Outcome.COMMITTED for o in operations
    )
    pushed = Counter(
        format_of(each.repository)
        for each in operations
        if each.updates and each.outcome is Outcome.COMMITTED
    )
    summary.pushes_by_format = {each.value: pushed[each] for each in ObjectFormat}
    sizes = [
        each.sent_bytes for each in operations if each.updates and each.outcome is Outcome.COMMITTED
    ]
    summary.pushes_by_size = {
        name: sum(low < size <= high for size in sizes) for name, (low, high) in SIZES.items()
    }
    if summary.acknowledged >= ALL_SIZES_WRITES:
        summary.bad += [
            f"no push of {name} was acknowledged"
            for name, number in summary.pushes_by_size.items()
            if not number
        ]
    summary.aborted = writes[Outcome.ABORTED]
    summary.rejected = writes[Outcome.REJECTED]
    summary.unknown = writes[Outcome.UNKNOWN]
    summary.unsent = writes[Outcome.UNSENT]
    strong = [each for each in operations if each.kind is Kind.READ]
    summary.reads = sum(each.outcome is Outcome.COMMITTED for each in strong)
    summary.reads_failed = len(strong) - summary.reads
    summary.local_reads = sum(
        each.kind is Kind.LOCAL_READ and each.outcome is Outcome.COMMITTED for each in operations
    )
    tried = summary.attempts - summary.rejected - summary.unsent
    summary.write_availability = round(summary.acknowledged / tried, 4) if tried else 0.0
    asked = sum(each.outcome is not Outcome.UNSENT for each in strong)
    summary.read_availability = round(summary.reads / asked, 4) if asked else 0.0
    summary.faults = {
        kind.name: {
            "tried": tally.tried[kind.name],
            "fired": tally.fired[kind.name],
            "effect": tally.effect[kind.name],
        }
        for kind in kinds
    }
    summary.repeats_undone = sum(tally.effect[name] for name in REPEAT_FAULTS)
    summary.bad += tally.broken
    summary.bad += [f"fault {name} never fired" for name in tally.silent(kinds)]
    summary.odd_answers = len(recorder.odd)
    summary.bad += [f"odd answer: {each}" for each in recorder.odd[:20]]


def _count_repeats(summary: Summary, recorder: Recorder) -> None:
    posted = [each for each in recorder.history.operations if each.posts]
    repeated = [each for each in posted if len(each.posts) > 1]
    summary.answers_dropped = sum(bool(each.posts[0].dropped) for each in posted)
    summary.posts_repeated = len(repeated)
    summary.posts_repeated_to_another_node = sum(
        each.posts[0].node != each.posts[-1].node for each in repeated
    )
    summary.repeats = dict(Counter(each.outcome.value for each in repeated))


def _judge(
    summary: Summary,
    options: RunOptions,
    recorder: Recorder,
    seen: replicas.FinalChecks,
    unsettled: Sequence[str],
    families: Sequence[FamilyFindings],
) -> None:
    by_repository = {
        name: each
        for name, each in recorder.history.by_repository().items()
        if not is_renamed(name)
    }
    summary.repositories = len(by_repository) + sum(len(each.operations) for each in families)
    violations: list[Violation] = [violation for each in families for violation in each.violations]
    findings: dict[str, Finding[Any]] = {
        name: finding for each in families for name, finding in each.names.items()
    }
    for name, operations in by_repository.items():
        histories = {number: each.changes for number, each in seen.replicas.get(name, {}).items()}
        violations += (
            check_chains(operations, histories)
            if options.has_one_history(name)
            else check_histories(histories)
        )
        findings[name] = check(RepositoryModel(), calls_of(operations), options.configurations_max)
    for name, finding in findings.items():
        summary.configurations_most = max(summary.configurations_most, finding.configurations)
        summary.non_linearizable += finding.verdict is Verdict.NOT_LINEARIZABLE
        summary.undecided += finding.verdict is Verdict.UNDECIDED
        if finding.verdict is not Verdict.LINEARIZABLE:
            summary.bad.append(f"{name}: {explained(finding)}")
    counted = Counter(each.fault for each in violations)
    pushes = check_pushes(recorder.history.operations, seen.chains)
    summary.refused_but_visible = sum(each.fault is Fault.REFUSED_VISIBLE for each in pushes)
    summary.applied_twice = sum(each.fault is Fault.APPLIED_TWICE for each in pushes)
    summary.divergent = counted[Fault.DIVERGENT] + len(seen.unequal)
    summary.lost = sum(number for fault, number in counted.items() if fault is not Fault.DIVERGENT)
    summary.corrupt = len(seen.corrupt)
    summary.unsettled = len(unsettled)
    summary.certificates = seen.certificates
    summary.certificates_missing = seen.certificates_missing
    summary.handovers = sum(
        max((len(each.handovers) for each in held.values()), default=0)
        for held in seen.replicas.values()
    )
    if "drain" in summary.faults and not summary.handovers:
        summary.bad.append("no repository was handed over")
    summary.objects_read = seen.objects
    summary.bad += [
        *map(str, pushes),
        *map(str, violations),
        *seen.unequal,
        *seen.corrupt,
        *unsettled,
    ]
    if (
        not summary.acknowledged
        or not summary.reads
        or (options.ssh_users and not summary.acknowledged_over_ssh)
    ):
        summary.bad.append("nothing was acknowledged, or nothing read: this run shows nothing")


def _judge_refusals(
    summary: Summary, recorder: Recorder, outages: Sequence[Outage], file: Path
) -> None:
    file.write_text("".join(json.dumps(asdict(each)) + "\n" for each in outages))
    found = check_refusals(recorder.history.operations, outages)
    summary.had_to_succeed = found.had_to_succeed
    summary.refusals_unjustified = len(found.unjustified)
    summary.links_stalled_s = round(
        sum(each.end - each.start for each in outages if each.fault == STALLED), 1
    )
    summary.refusals_justified = found.justified
    summary.refusals_at_limit = found.at_limit
    summary.bad += [
        f"unjustified refusal: {each}: {each.reason}" for each in found.unjustified[:20]
    ]
    if "slow-disks-alone" in summary.faults and not found.had_to_succeed:
        summary.bad.append("every request had an excuse: this run shows nothing about refusals")


def _check_family(family: Family, recorder: Recorder, seen: replicas.FinalChecks) -> FamilyFindings:
    held = {id_: seen.replicas.get(family.held[id_], {}) for id_ in family.ids}
    histories = {
        id_: {number: replica.changes for number, replica in each.items()}
        for id_, each in held.items()
    }
    return check_family(
        [each for each in recorder.history.operations if each.repository in family.names], histories
    )


def _judge_renames(summary: Summary, cluster: FaultyCluster, recorder: Recorder) -> None:
    """Counts renames and delegated pushes.
    The run fails unless a name moved between repositories and a push was delegated."""
    operations = recorder.history.operations
    renames = [
        each for each in operations if each.kind is Kind.RENAME and each.to != each.repository
    ]
    summary.renames = dict(Counter(each.outcome.value for each in renames))
    holders = {each.repository: each.repository for each in operations if each.kind is Kind.CREATE}
    for each in (each for each in renames if each.outcome is Outcome.COMMITTED):
        summary.names_passed += holders.get(each.to, each.renamed) != each.renamed
        holders[each.to] = each.renamed
    summary.pushes_to_renamed = sum(
        each.kind is Kind.PUSH and each.outcome is Outcome.COMMITTED and is_renamed(each.repository)
        for each in operations
    )
    summary.delegated = sum(cluster.delegated.values())
    if not summary.names_passed:
        summary.bad.append("no rename passed a name to another repository")
    if not summary.delegated:
        summary.bad.append("no push was delegated to another node")


def _judge_regions(
    summary: Summary, cluster: FaultyCluster, recorder: Recorder, seen: replicas.FinalChecks
) -> None:
    operations = recorder.history.operations
    summary.far_reads = sum(
        o.kind is Kind.READ and o.outcome is Outcome.COMMITTED and o.node in cluster.far
        for o in operations
    )
    summary.read_replicas = seen.read_replicas
    if not summary.far_reads or not summary.read_replicas:
        summary.bad.append(
            "the second region has served no read, or has no copy: this run shows nothing about it"
        )


async def _judge_outpost(summary: Summary, cluster: FaultyCluster, ledger: Ledger) -> None:
    summary.bad += await ledger.unmet(
        cluster.urls[cluster.at_home[0]], cluster.urls[cluster.far[0]]
    )
    summary.outposts[ledger.repository] = dict(ledger.counts)
    if not ledger.counts["outpost"] and (
        OUTPOSTS[ledger.repository][0] == "always" or summary.seconds >= 900
    ):
        summary.bad.append(f"the outpost of {ledger.repository} has taken no push")


def explained(finding: Finding[Any]) -> str:
    """Formats a finding for debugging."""
    if finding.stuck is None:
        return finding.verdict.value
    lines = [f"{finding.verdict.value}: {finding.stuck.action} cannot be explained"]
    lines += [f"  could be: {state}" for state in finding.states[:5]]
    lines += [f"  under way: {call.action}" for call in finding.pending[-15:]]
    return "\n".join(lines)


def _git_commit() -> str:
    done = subprocess.run(
        ["git", "rev-parse", "--short", "HEAD"],
        cwd=Path(__file__).parent,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout.strip() or "unknown"


def new_folder() -> Path:
    """Creates a folder for the data of one run."""
    return Path(tempfile.mkdtemp(prefix="nemesis-", dir="/tmp"))


def _write_chains(seen: replicas.FinalChecks, file: Path) -> None:
    """Saves each repository's final history, so that a violation can be studied without starting
    the nodes."""
    changes = (
        {"repository": name} | asdict(change)
        for name, chain in seen.chains.items()
        for change in chain
    )
    file.write_text("".join(json.dumps(change) + "\n" for change in changes))


def write(summary: Summary, file: Path) -> None:
    file.write_text(json.dumps(summary.json(), indent=2) + "\n")
