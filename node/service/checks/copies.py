"""Says how many copies a push has, for as long as the failure of one machine would stop the cluster
or lose data.

Only voters count, because a push is acknowledged before any read replica has it. A node that has
just joined counts for a repository only when it has received its copy.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from node.common.answers.members import ListedNode, ListedNodes
from node.common.platform.installation import helm_release
from node.common.text.wording import counted

ENOUGH = 3
"""The fewest copies with which a majority survives the failure of one machine."""

_WATCH = "gitquorum node list --watch"
_ONE = (
    "if a machine fails, its repositories are unavailable, and if its disk is lost, "
    "only a backup has them"
)
_TWO = "if a machine fails, no push is lost, but its repositories are unavailable until it is back"

Members = Sequence[ListedNode]


@dataclass(frozen=True, slots=True)
class Copies:
    """A warning that pushes have too few copies. ``str`` gives it as one line."""

    count: int
    """How many voters each repository has once all copies are made."""
    complete: bool
    """False while some repositories may have fewer."""
    detail: str
    fix: str

    def __str__(self) -> str:
        return f"{self.detail}; {self.fix}"


def copies_of(listed: ListedNodes, *, local: bool = False) -> Copies | None:
    """Describes the region whose repositories have the fewest voters.
    ``local`` is true for a cluster of ``gitquorum up``."""
    home = listed.get("home", "")
    regions = dict[str, list[ListedNode]]()
    for each in listed.get("nodes", ()):
        regions.setdefault(each.get("region", home), []).append(each)
    voting = [
        name
        for name, members in regions.items()
        if name == home or any(each["repositories"] for each in members)
    ]
    voting = [name for name in voting if _having(regions[name], "active")]
    if not voting:
        return None
    region = min(voting, key=lambda name: (_count(listed, regions[name]), name != home))
    members = regions[region]
    count = _count(listed, members)
    complete = count == 1 or not _may_lack_copies(listed, members)
    if count >= ENOUGH and complete:
        return None
    detail = _detail(count, complete)
    if len(regions) > 1:
        detail = f"in the region {region}, {detail}"
        if listed["read_replicas"]:
            detail += "; read replicas get a push later, and do not vote"
    return Copies(
        count, complete, detail, _fix(listed, members, region if len(regions) > 1 else "", local)
    )


def copies_in_words(listed: ListedNodes) -> str:
    """Says how many copies the home region's nodes can hold, and how many are wanted."""
    count = _count(listed, [each for each in listed["nodes"] if each["region"] == listed["home"]])
    words = f"{counted(count, 'copy', 'copies')} of each repository"
    if count > 1 and (listed["under_replicated"] or not listed["settled"]):
        words = f"Up to {words}"
    if listed["replicas"] not in ("all", count):
        words += f"; {counted(int(listed['replicas']), 'is', 'are')} wanted"
    return words


def _having(members: Members, *states: str) -> int:
    return sum(each["state"] in states for each in members)


def _count(listed: ListedNodes, members: Members) -> int:
    active = _having(members, "active")
    return active if listed["replicas"] == "all" else min(active, listed["replicas"])


def _may_lack_copies(listed: ListedNodes, members: Members) -> bool:
    """Whether missing copies are being made.
    Just after a node has joined, the others have not counted them yet."""
    if listed["settled"]:
        return False
    if any(
        each["incoming"] or each["outgoing"] or each["state"] == "draining"
        for each in listed["nodes"]
    ):
        return bool(listed["under_replicated"]) and any(each["incoming"] for each in members)
    return _having(members, "active") <= ENOUGH


def _detail(count: int, complete: bool) -> str:
    if complete:
        if count == 1:
            return f"a push has only 1 copy: {_ONE}"
        return f"a push has 2 copies, and needs both: {_TWO}"
    if count > ENOUGH:
        risk = "may survive fewer failures"
    else:
        risk = "may be unavailable or lost if a machine fails"
    return (
        f"copies are still being made, so a push may have fewer than {count} copies: "
        f"its repository {risk}"
    )


def _fix(listed: ListedNodes, members: Members, region: str, local: bool) -> str:
    missing = ENOUGH - _having(members, "active", "joining")
    steps = [_add(listed, missing, region, local)] if missing > 0 else []
    if listed["replicas"] != "all" and listed["replicas"] < ENOUGH:
        steps.append(f"gitquorum node replicas {ENOUGH}")
    if not steps:
        return f"to follow the progress: {_WATCH}"
    nodes = ""
    if missing > 0:
        nodes = ", add a node" if missing == 1 else f", add {missing} nodes"
    return f"to survive a failure{nodes}: {' && '.join(steps)}"


def _add(listed: ListedNodes, missing: int, region: str, local: bool) -> str:
    total = len(listed["nodes"]) + missing
    if local and not region:
        return f"gitquorum up --nodes {total}"
    release = helm_release(urlsplit(listed["nodes"][0]["url"]).hostname or "")
    if release:
        return f"gitquorum init --helm {release} --nodes {total}"
    return "gitquorum node add NAME --url URL" + (f" --region {region}" if region else "")
