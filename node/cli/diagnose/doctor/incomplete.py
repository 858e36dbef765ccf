"""Finds repositories left incomplete by a restore or an import.
Clients cannot fetch such repositories."""

import time
from contextlib import suppress
from functools import partial
from itertools import batched
from math import inf

from node.cli.client.errors import CommandError
from node.cli.client.repositories import LIST_MAX, each_listed, path_of, repository_name
from node.cli.client.rest import TIMEOUT_S, NodeSilent, at_once, get
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.answers.repositories import Repository
from node.service.checks.check import Check

SEARCH_S = 5.0
"""The time limit for checking all repositories."""
REQUEST_S = 2.0
"""The time limit for a single request. ``--all`` instead waits for a node that is busy."""
REPOSITORIES_SHOWN = 50


def repositories_complete(statuses: Statuses, *, every: bool = False) -> list[Check]:
    """Reports incomplete repositories as notes, since the restore or import may still be running.
    Runs only if all nodes are ready. Unless ``every`` is set, the search stops after ``LIST_MAX``
    repositories or ``SEARCH_S`` seconds."""
    if not statuses or not all(state["ready"] for state in statuses.values()):
        return []
    url = next(iter(statuses)).url
    names = (each["repo_id"] for each in each_listed(url))
    found = list[Check]()
    missed = False
    try:
        for page in batched(names, LIST_MAX, strict=False):
            commands = at_once(
                partial(_unfinished_command, url, inf if every else time.monotonic() + SEARCH_S),
                page,
            )
            found += (
                _incomplete(name, command)
                for name, command in zip(page, commands, strict=True)
                if command
            )
            missed = missed or None in commands
            if not every:
                missed = missed or next(names, None) is not None
                break
    except NodeSilent, CommandError:
        missed = missed or every
    if missed or (len(found) > REPOSITORIES_SHOWN and not every):
        detail = (
            "other repositories may be half restored or half imported: "
            "not all were checked or shown"
        )
        return [
            *found[: None if every else REPOSITORIES_SHOWN],
            Check("incomplete", "note", detail, "gitquorum doctor --all"),
        ]
    return found


def _unfinished_command(url: str, deadline_at: float, name: str) -> str | None:
    """Returns the command that left the repository incomplete, if any.
    Returns ``None`` on a timeout."""
    timeout_s = TIMEOUT_S if deadline_at == inf else REQUEST_S
    with suppress(NodeSilent):
        if time.monotonic() < deadline_at:
            answer = get(url, path_of(repository_name(name)), timeout_s, local=True)
            return answer.body_as(Repository).get("unfinished", "")
    return None


def _incomplete(name: str, command: str) -> Check:
    fix = (
        "unless it is still running, run it again with the same arguments; or give up with: "
        f"gitquorum repo delete {name}; to keep what has arrived, "
        "see: gitquorum manual run/backup#large-repositories"
    )
    return Check(
        "incomplete", "note", f"{name} cannot be cloned until '{command}' has finished", fix
    )
