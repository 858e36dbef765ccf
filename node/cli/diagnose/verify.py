"""Makes every node check its data now, and then compares the replicas.
The nodes repair any damage themselves, and this module only reports it."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import TypedDict
from urllib.parse import quote

from node.cli.client.copies import all_copies
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.cli.client.repositories import LONG_PAGE, repository_name
from node.cli.client.rest import NodeSilent, at_once, first_alive, get, request
from node.cli.client.stored import stored
from node.cli.deploy.local.home import ClusterNode, Home
from node.common.answers.nodes import Health
from node.common.answers.recovery import Repaired, ScrubBegun, ScrubProgress
from node.common.answers.repositories import Replicas, ReplicaState
from node.protocol.model.ids import ORIGIN, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.service.repositories.snapshot_reports import Copy

POLL_S = 0.2
SHOWN_S = 5.0
"""The interval between two progress lines."""
CATCH_UP_S = 10.0
"""How long to wait for lagging replicas, in total across all repositories."""


class Finding(Repaired):
    reference: str
    """The repository's name for messages."""


class Scrubbed(TypedDict):
    """The result of one node's scrub."""

    id: str
    url: str
    problem: str
    reports: list[Finding]
    repositories: int
    skipped: int
    interruption: str
    """The error in which the scrub has ended, or an empty string."""


class Replica(TypedDict):
    """What ``verify`` needs of a ``ReplicaState``."""

    node_id: str
    version: int | None
    digest: str | None
    applied: int | None


class Compared(TypedDict):
    repo_id: str
    agree: bool
    replicas: list[Replica]


def verify_cluster(
    home: Home, name: str | None, reporter: Reporter, *, by_id: bool, keep: bool
) -> tuple[list[Scrubbed], list[Compared]]:
    """Checks one repository, or everything. The repositories whose replicas agree are returned only
    if ``keep`` is set. Raises ``CommandError``."""
    path = "/scrub" if name is None else f"/scrub/{quote(str(repository_name(name)))}"
    if by_id:
        path += "?id"
    # Check that the ID exists, because scrubbing an unknown ID would report success.
    if by_id and name is not None:
        url = first_alive((node.url for node in home.load().nodes), local=home.exists)
        stored(url, name)

    nodes = at_once(lambda node: _scrub(node, path, reporter), home.load().nodes)
    alive = [node for node in nodes if not node["problem"]]
    if not alive:
        # This raises an error if no node is reachable.
        first_alive((node["url"] for node in nodes), local=home.exists)
        raise CommandError(
            "; ".join(f"{node['id']}: {node['problem']}" for node in nodes), Exit.UNAVAILABLE
        )
    _check_one_cluster(alive)

    url = alive[0]["url"]
    answering = {node["id"] for node in alive}
    replicas: list[Compared] = []
    if name is None:
        doubtful = _doubtful(alive, replicas.append if keep else None)
    else:
        doubtful = iter([str(repository_name(name))])
    replicas += _compare(url, doubtful, answering, by_id=by_id, keep=keep)
    replicas.sort(key=lambda each: each["repo_id"])
    _add_references(url, [report for node in nodes for report in node["reports"]])
    return nodes, replicas


def _check_one_cluster(nodes: list[Scrubbed]) -> None:
    """Refuses nodes of different clusters, because each node compares its replicas only within its
    own cluster."""
    for node in nodes:
        with suppress(NodeSilent):
            others = get(node["url"], "/health").body_as(Health).get("other_clusters")
            if others:
                raise CommandError(
                    f"{node['id']} and {', '.join(others)} belong to different clusters; run: "
                    "gitquorum doctor"
                )


def _scrub(node: ClusterNode, path: str, reporter: Reporter) -> Scrubbed:
    """Starts a scrub on the node, waits for it to finish, and returns its findings."""
    result: Scrubbed = {
        "id": node.id,
        "url": node.url,
        "problem": "",
        "reports": [],
        "repositories": 0,
        "skipped": 0,
        "interruption": "",
    }
    try:
        before = get(node.url, "/scrub")
        begun = request(node.url, "POST", path)
        for answer in (begun, before):
            if not answer.ok:
                return {**result, "problem": answer.reason}
        progress = Progress(reporter, SHOWN_S)
        while True:
            answer = get(node.url, "/scrub")
            if not answer.ok:
                return {**result, "problem": answer.reason}
            state = answer.body_as(ScrubProgress)
            if state["run"] >= begun.body_as(ScrubBegun)["run"] and not state["running"]:
                break
            progress.report(
                f"{node.id}: {state['repositories']} repositories, now {state['repository'] or '…'}"
            )
            time.sleep(POLL_S)
    except NodeSilent as error:
        return {**result, "problem": str(error)}

    new = state["found"] - before.body_as(ScrubProgress)["found"]
    latest = state["reports"][-new:] if new > 0 else []
    reports = [Finding(**each, reference=each["repository"]) for each in latest]
    return {
        **result,
        "reports": reports,
        "repositories": state["repositories"],
        "skipped": state["skipped"],
        "interruption": _interruption(before.body_as(ScrubProgress), state),
    }


def _interruption(before: ScrubProgress, after: ScrubProgress) -> str:
    return after["interruption"] if after["interrupted"] != before["interrupted"] else ""


def _doubtful(
    nodes: Sequence[Scrubbed], on_agreement: Callable[[Compared], None] | None
) -> Iterator[str]:
    """Reads the nodes' lists of copies side by side. Yields the names of the live repositories,
    except those of which every voter has a current copy at the same position."""
    first, *others = nodes
    lists = {node["id"]: _CopyList(node["url"]) for node in others}
    for own in all_copies(first["url"]):
        if own.state != "live":
            continue
        found = {node: copy for node, each in lists.items() if (copy := each.find(own.id))}
        found[first["id"]] = own
        voters = max((copy.voters for copy in found.values()), key=lambda each: each.number)
        copies = [found[node] for node in voters.nodes if node in found]
        positions = {copy.position for copy in copies}
        are_equal = len(copies) == len(voters.nodes) and len(positions) == 1
        if are_equal and all(copy.is_current for copy in copies):
            if on_agreement:
                on_agreement(_agreement(own.name.lower(), voters, positions.pop()))
        elif not are_equal or positions != {ORIGIN} or any(copy.unrestored for copy in copies):
            yield own.name.lower()


def _agreement(name: str, voters: VoterSet, position: Position) -> Compared:
    version = position.version
    replicas: list[Replica] = [
        ReplicaState(
            node_id=node, state="current", version=version, digest=position.digest, applied=version
        )
        for node in voters.nodes
    ]
    return {"repo_id": name, "agree": True, "replicas": replicas}


class _CopyList:
    """One node's copies, in the order of their IDs. The list ends early if the node fails."""

    def __init__(self, url: str) -> None:
        self._copies = all_copies(url)
        self._last: Copy | None = None

    def find(self, repository: RepoId) -> Copy | None:
        """The IDs must be asked for in order."""
        with suppress(CommandError, NodeSilent, StopIteration):
            while self._last is None or self._last.id < repository:
                self._last = next(self._copies)
        return self._last if self._last and self._last.id == repository else None


def _compare(
    url: str, listed: Iterable[str], answering: set[str], *, by_id: bool = False, keep: bool = True
) -> list[Compared]:
    """Returns the position of each replica. Repositories whose replicas already agree are included
    only if ``keep`` is set.

    Under load, replicas may never be at the same version. A replica only has to reach the highest
    version seen at the start.
    """
    replicas_of = _stored_replicas if by_id else _replicas
    found = dict[str, list[Replica]]()
    targets = dict[str, int]()

    def worth_asking_again(repo: str) -> bool:
        """A busy voter may miss one query, so it is asked again.
        A voter whose scrub failed counts as down."""
        silent = {each["node_id"] for each in found[repo] if each["version"] is None}
        return is_consistent(found[repo]) and not reached(repo) and silent <= answering

    def reached(repo: str) -> bool:
        return all(
            each["version"] is not None and (each["applied"] or 0) >= targets[repo]
            for each in found[repo]
        )

    for page in batched(listed, LONG_PAGE, strict=False):
        answers = at_once(partial(replicas_of, url), page)
        for repo, replicas in zip(page, answers, strict=True):
            found[repo] = replicas
            targets[repo] = max(each["version"] or 0 for each in replicas)
            if not keep and is_consistent(replicas) and reached(repo):
                del found[repo], targets[repo]

    deadline = time.monotonic() + CATCH_UP_S
    while time.monotonic() < deadline:
        behind = list(filter(worth_asking_again, found))
        if not behind:
            break
        time.sleep(POLL_S)
        answers = at_once(partial(replicas_of, url), behind)
        found.update(zip(behind, answers, strict=True))

    return [
        {
            "repo_id": repo,
            "agree": is_consistent(found[repo]) and reached(repo),
            "replicas": found[repo],
        }
        for repo in found
    ]


def _replicas(url: str, repo: str) -> list[Replica]:
    answer = get(url, f"/repos/{quote(repo)}/replicas", local=True)
    if answer.status == 404:
        with suppress(CommandError):  # the argument may be a repository ID rather than a name
            return _stored_replicas(url, repo)
    return list(answer.require(repo, Replicas)["replicas"])


def _stored_replicas(url: str, repository: str) -> list[Replica]:
    """Like ``_replicas``, but finds the repository by ID, whatever its state."""
    found = stored(url, repository)
    known = {
        node: Replica(node_id=node, version=0, digest="", applied=0) for node in found.answering
    }
    for each in found.copies:
        known[each.node] = Replica(
            node_id=each.node, version=each.version, digest=each.digest, applied=each.applied
        )
    return [
        known.get(node) or Replica(node_id=node, version=None, digest=None, applied=None)
        for node in found.voters
    ]


def _add_references(url: str, reports: list[Finding]) -> None:
    """Adds the repository's name to each report, if a node knows the name.
    The reports themselves contain only IDs."""
    references = {report["repository"]: report["repository"] for report in reports}
    for repository in filter(None, references):
        with suppress(CommandError, NodeSilent):
            references[repository] = stored(url, repository).reference
    for report in reports:
        report["reference"] = references[report["repository"]]


def is_consistent(replicas: list[Replica]) -> bool:
    """Whether all replicas that are at the same version have the same digest."""
    digests = {each["version"]: each["digest"] for each in replicas}
    return all(digests[each["version"]] == each["digest"] for each in replicas)
