"""Copies a repository's topics. Without ``--prune``, topics are only added. Gitea and GitLab allow
more characters and more topics than a repository here, so some topics are changed or left out."""

import re
from typing import Any

from msgspec import Struct

from node.cli.client.progress import Reporter
from node.cli.client.records import record
from node.cli.client.repositories import repository_name
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITEA, Host
from node.cli.importing.hosts.plan import Move, tally
from node.cli.importing.report import announce_losses
from node.cli.importing.settings import set_settings

TOPICS_MAX = 20
LENGTH_MAX = 50


class _Topics(Struct):
    topics: tuple[str, ...] | None = None


def copy(
    url: str, host: Host, api: SourceApi, move: Move, reporter: Reporter, *, prune: bool
) -> bool:
    """Returns whether the topics have changed."""
    there = _at_source(host, api, move)
    here = _here(url, move)
    wanted = _storable(there)
    changed = [
        f"{topic} → {_valid(topic)}"
        for topic in there
        if _valid(topic) in wanted and _valid(topic) != topic
    ]
    if changed:
        move.notes.append(f"changed topics: {', '.join(changed)}")
    dropped = [topic for topic in there if _valid(topic) not in wanted]
    if dropped:
        move.notes.append(
            f"left out: topics that are invalid here or exceed the limit of {TOPICS_MAX}: "
            f"{', '.join(dropped)}"
        )
        move.left_behind["topics"] = len(dropped)
    new = set(wanted) if prune else {*wanted, *here}
    if new == here:
        return False
    if len(new) > TOPICS_MAX:
        move.fail(
            f"both sides together have more than {TOPICS_MAX} topics; "
            "replace them with --update --prune",
            "differs",
        )
        return False
    announce_losses(_deleting(here - new), reporter)
    set_settings(url, move.name, {"topics": sorted(new)})
    return True


def losses(url: str, host: Host, api: SourceApi, move: Move) -> list[str]:
    return _deleting(_here(url, move).difference(_storable(_at_source(host, api, move))))


def _deleting(topics: set[str]) -> list[str]:
    return [f"deletes the topic {topic}" for topic in sorted(topics)]


def compare(url: str, host: Host, api: SourceApi, move: Move) -> dict[str, Any]:
    there = set(_storable(_at_source(host, api, move)))
    here = _here(url, move)
    only_here = sorted(here - there)
    if only_here:
        move.notes.append(f"the source lacks the topics {', '.join(only_here)}")
    missing = sorted(there - here)
    if missing and not move.problem:
        move.fail("its topics changed during the import; run the command with --update", "differs")
    return tally(len(there), missing, only_here)


def _at_source(host: Host, api: SourceApi, move: Move) -> tuple[str, ...]:
    if move.hosted.topics is not None or host.product != GITEA:
        return move.hosted.topics or move.hosted.tag_list or ()
    # Older versions of Gitea omit the topics from the list.
    found = api.get(f"{host.api_url(move.hosted.path)}/topics")
    if found.status == 404:
        return ()
    return found.require(_Topics, "a list of topics").topics or ()


def _here(url: str, move: Move) -> set[str]:
    return set(record(url, repository_name(move.name).key, entries=False).get("topics", ()))


def _storable(topics: tuple[str, ...]) -> list[str]:
    return sorted(set(filter(None, map(_valid, topics))))[:TOPICS_MAX]


def _valid(topic: str) -> str:
    return re.sub(
        r"[^a-z0-9-]+", "-", topic.lower().replace("+", "p").replace("#", "sharp")
    ).lstrip("-")[:LENGTH_MAX]
