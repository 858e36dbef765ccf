"""``gitquorum repo sweep``: starts garbage collection and waits for it. The nodes continue if the command is interrupted."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated

import typer

from node.answers.outcomes import Marked
from node.answers.repositories import SweepState
from node.command.client import NodeSilent, get, refuse
from node.command.options import NodeUrl, Question, RepoName, always_ask
from node.command.output import CommandError, Exit, Output
from node.command.repo.repositories import path_of, repository_name
from node.command.writes import settled, write

POLL_S, POLL_S_MAX = 0.5, 15.0
"""The polling interval grows from the first value to the second, because the node logs every poll."""
LARGE_BYTES = 20 * 10**6

AFTER_NOW = (
    "In a minute, check it: in an empty repository, git fetch URL OLD_COMMIT must fail with 'not our ref'.\n"
    "Each node that is up deletes the old files after replaced_packs_keep_s (10 minutes); the others when they are back.\n"
    "Clones and backups still have what was removed, and a clone can push it again. If it was a password, change it."
)


def sweep(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    confirm: Annotated[Question, always_ask("sweep")],
    *,
    now: Annotated[
        bool, typer.Option("--now", help="Remove all unreachable objects now, such as a leaked secret. Asks for confirmation.")
    ] = False,
    wait_s: Annotated[
        float, typer.Option("--wait", min=0, help="Seconds to wait for completion. It then continues in the background.")
    ] = 3600,
) -> None:
    """Garbage-collect objects that have been unreachable for 14 days. Does not block pushes."""
    path = f"{path_of(repository_name(name))}/sweep"
    size = get(url, path).require(f"{name} was not swept", SweepState)["size"]
    if now and not confirm(f"Remove from {name}, permanently, all objects that are unreachable now?"):
        raise CommandError(f"{name} was not swept")
    check_with = f"gitquorum audit --repo {name} as an operator, or just repeat the sweep"
    marked = settled(write(url, "POST", path, {"now": now}, check_with=check_with), f"{name} was not swept", Marked)
    lately = f"everything that was reachable within sweep_days (since version {marked['keeps_from']})"
    kept = "only what branches and tags reach now" if now else lately
    slow = f"; nodes pack and check all of its {_size(size)}, which takes minutes" if size >= LARGE_BYTES else ""
    with output.waiting(f"sweeping {name}; it keeps {kept}{slow} …"):
        after = _ended(url, path, name, wait_s, lambda done: output.progress(f"{name}: {_size(done)} of {_size(size)} swept"))
    result = {**marked, "running": after is None, "size_before": size, "size": after and after["size"]}
    if after is None:
        output.result(result, f"the sweep of {name} is still running")
        if wait_s:
            raise CommandError(
                f"the sweep has not finished within {wait_s:g} s; look for 'not swept' in the nodes' logs", Exit.UNKNOWN
            )
        return
    said = f"swept {name}: {_size(size)} before, {_size(after['size'])} now"
    output.result(result, f"{said}\n{AFTER_NOW}" if now else said)


def _ended(url: str, path: str, name: str, wait_s: float, progress: Callable[[int], None]) -> SweepState | None:
    began_at, shown_bytes = time.monotonic(), 0
    while (spent_s := time.monotonic() - began_at) < wait_s:
        time.sleep(min(max(POLL_S, spent_s / 10), POLL_S_MAX, wait_s - spent_s))
        with suppress(NodeSilent):  # the node may be restarting
            state = (answer := get(url, path)).body_as(SweepState)
            if answer.ok and not state["running"]:
                return state
            if answer.ok and (done_bytes := state.get("done_bytes", 0)) >= shown_bytes + LARGE_BYTES:
                progress(shown_bytes := done_bytes)
            if not answer.ok and answer.status < 429:
                raise refuse(answer, name)
    return None


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:,.1f} MB" if size_bytes >= 10**6 else f"{size_bytes / 1e3:.0f} kB"
