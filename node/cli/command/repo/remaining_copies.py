"""Finds the places that a sweep does not reach, and that may therefore keep a leaked secret."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from node.cli.client import hooks, outposts
from node.cli.client.errors import CommandError
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import NodeSilent, get
from node.common.answers.nodes import Health
from node.records.access.hooks.hooks import NAME, OWNER


@dataclass(frozen=True, slots=True)
class RemainingCopy:
    kind: Literal["mirror", "outpost", "backup", "unknown"]
    place: str
    advice: str


def remaining_copies(url: str, name: str) -> list[RemainingCopy]:
    """``name`` is the repository's current name. What cannot be listed is returned as unknown."""
    found = list[RemainingCopy]()
    searches = {
        "push mirrors": _mirrors(url, name),
        "outposts": _outposts(url, name),
        "scheduled backups": _backups(url),
    }
    for what, search in searches.items():
        try:
            found += search
        except (NodeSilent, CommandError) as error:
            found.append(RemainingCopy("unknown", f"any {what}", str(error)))
    return found


def _mirrors(url: str, name: str) -> Iterator[RemainingCopy]:
    owner, _, short = name.partition("/")
    for mirror in hooks.listed_mirrors(url, name):
        target = mirror["url"].replace(OWNER, owner).replace(NAME, short)
        place = f"the push mirror {mirror['name']} at {target}"
        yield RemainingCopy("mirror", place, "have that host remove it")


def _outposts(url: str, name: str) -> Iterator[RemainingCopy]:
    path = f"{path_of(repository_name(name))}/outposts"
    for outpost in outposts.listed(url, path, "outposts cannot be listed"):
        place = f"the outpost in {outpost['region']}"
        yield RemainingCopy("outpost", place, "remove the outpost, and add it again")


def _backups(url: str) -> Iterator[RemainingCopy]:
    health = get(url, "/health").require("backups cannot be listed", Health)
    if "backups" not in health:
        place = "backups and push mirrors that you cannot list"
        yield RemainingCopy("unknown", place, "ask a cluster admin")
    for schedule in health.get("backups", ()):
        place = f"the backups in {schedule['destination']}"
        if schedule["node_id"]:
            place += f" on {schedule['node_id']}"
        yield RemainingCopy("backup", place, "back up to a new place, and then delete these")
