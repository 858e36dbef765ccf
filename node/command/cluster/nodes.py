"""``gitquorum node``: shows and changes the list of nodes."""

import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from rich.console import Group
from rich.filesize import decimal

from node.command.client import NodeSilent, refuse, request
from node.command.cluster.stored import stranded
from node.command.output import CommandError, Exit, Output, table
from node.command.repo.repositories import counted

PATH = "/-/nodes"
TIMEOUT_S = 600.0
"""The first change lists every repository, and a removal checks every one."""
SURVEY_TIMEOUT_S = 30.0
JOIN_TIMEOUT_S = 120.0
POLL_S = 0.5
STUCK_S = 30.0
"""Longer than a node takes to restart."""
ADD_TRIES = 5

Listed = dict[str, Any]


def survey(url: str) -> Listed:
    return _call(url, "GET", PATH, "cannot list the nodes")


def resolve(url: str, name: str) -> str:
    """``2`` stands for ``node-2``, unless it is an id itself."""
    return f"node-{name}" if name.isdecimal() and all(each["node_id"] != name for each in survey(url)["nodes"]) else name


def add(url: str, body: Mapping[str, Any]) -> None:
    """The request is idempotent, so it is repeated if a busy cluster misses a deadline."""
    for left in reversed(range(ADD_TRIES)):
        try:
            _call(url, "POST", PATH, f"cannot add {body['node_id']}", body)
        except CommandError as error:
            if not left or error.code is not Exit.UNAVAILABLE:
                raise
            time.sleep(2 * POLL_S)
        else:
            return


def invite(url: str, body: Mapping[str, Any], output: Output) -> None:
    made = _call(url, "POST", "/-/invitations", f"cannot add {body['node_id']}", body)
    output.progress(f"Run this on the new machine before {made['expires_at']}. It grants full access, so keep it secret:")
    output.result(made, f"gitquorum node join {made['invitation']}")


def update(url: str, name: str, body: Mapping[str, Any]) -> Listed:
    return _call(url, "PATCH", f"{PATH}/{quote(name, safe='')}", f"cannot change {name}", body)


def remove(url: str, name: str) -> Listed:
    return _call(url, "DELETE", f"{PATH}/{quote(name, safe='')}", f"cannot remove {name}")


def set_replicas(url: str, number: str, output: Output, confirm: Callable[[str], None]) -> None:
    """``confirm`` is called before copies are dropped, and raises to cancel."""
    if number != "all" and not (number.isdecimal() and int(number) > 0):
        raise CommandError("the number of replicas is a positive number, or all", Exit.USAGE)
    listed, body = survey(url), {"replicas": number if number == "all" else int(number)}
    before, after = _copies(listed), _copies(listed | body)
    if after < before:
        failures = counted((after - 1) // 2, "failed node")
        output.warning(f"With {counted(after, 'replica')} instead of {before}, a repository survives {failures}.")
        confirm("Delete the other copies?")
    show(set_placement(url, body), output)


def set_home(url: str, region: str, output: Output, confirm: Callable[[str], None]) -> None:
    """``confirm`` is called before repositories move, and raises to cancel."""
    listed = survey(url)
    before, moves = listed["home"], region != listed["home"] and region in _regions(listed)
    if moves:
        confirm(f"Move the voters of all repositories from {before} to {region}?")
    listed = set_placement(url, {"home": region})
    if region != before:
        output.progress(f"the home moves from {before} to {region}" if moves else f"the home region is now called {region}")
    show(listed, output)


def warn_of_small_region(listed: Listed, drained: str, output: Output) -> None:
    """Only the home region refuses to shrink below its number of replicas."""
    region = next(each["region"] for each in listed["nodes"] if each["node_id"] == drained)
    members = [each for each in listed["nodes"] if each["region"] == region]
    left = len([each for each in members if each["state"] == "active"])
    if region != listed["home"] and 0 < left < _copies(listed) and any(each["repositories"] for each in members):
        output.warning(f"Repositories and outposts that {region} votes on will have only {counted(left, 'voter')}.")


def set_placement(url: str, body: Mapping[str, Any]) -> Listed:
    return _call(url, "PATCH", PATH, "cannot change the placement", body)


def wait_active(url: str, names: Collection[str], output: Output) -> Listed:
    give_up_at = time.monotonic() + JOIN_TIMEOUT_S
    with output.waiting(f"waiting for {', '.join(names)} to join …"):
        while True:
            listed = survey(url)
            joining = [each for each in listed["nodes"] if each["node_id"] in names and each["state"] == "joining"]
            if not joining:
                return listed
            if time.monotonic() >= give_up_at:
                reasons = "; ".join(f"{each['node_id']} is still joining ({each['problem']})" for each in joining)
                raise CommandError(f"{reasons}. It keeps trying; to cancel: gitquorum node remove NODE", Exit.UNKNOWN)
            time.sleep(POLL_S)


def watch(url: str, output: Output) -> Listed:
    """Returns when nothing is left to move. Interrupting it does not stop the moves.

    Raises:
        CommandError: UNAVAILABLE if nothing has moved for a while, and something keeps the rest from moving.
    """
    shown, before, changed_at = "", list[str](), time.monotonic()
    while not (listed := survey(url))["settled"]:
        states = ((each["node_id"], _joined(_moving(each), each["problem"])) for each in listed["nodes"])
        line = (
            "; ".join(f"{node}: {state}" for node, state in states if state) or "waiting for the nodes to count their copies …"
        )
        if line != shown:
            output.progress(shown := line)
        if (left := [_moving(each) for each in listed["nodes"]]) != before:
            before, changed_at = left, time.monotonic()
        elif time.monotonic() - changed_at >= STUCK_S:
            if obstacle := _obstacle(url, listed):
                raise CommandError(f"the moves cannot finish: {obstacle}; for a fix, run: gitquorum doctor", Exit.UNAVAILABLE)
            changed_at = time.monotonic()
        time.sleep(2 * POLL_S)
    return listed


def _obstacle(url: str, listed: Listed) -> str:
    """Returns what blocks the moves, or nothing if a large repository may still be in transit. A draining node may be down."""
    with suppress(CommandError, NodeSilent):  # releases before 0.4.0 do not list them
        if lost := stranded(url):
            return f"{counted(len(lost), 'repository has', 'repositories have')} no majority, such as {lost[0].reference}"
    unwell = [each for each in listed["nodes"] if each["problem"] and (each["reachable"] or each["state"] == "active")]
    copying = any(each["incoming"] and not each["problem"] for each in listed["nodes"])
    if copying and not any(each["reachable"] for each in unwell):
        return ""
    return "; ".join(f"{each['node_id']}: {each['problem']}" for each in unwell)


def show(listed: Listed, output: Output) -> None:
    places = ("region", "zone") if len(_regions(listed)) > 1 else ("zone",)
    rows = [
        [
            *(each[field] for field in ("node_id", "url", *places)),
            f"{each['weight']:g}",
            each["state"],
            _stored(each),
            each["free_bytes"] and decimal(each["free_bytes"]),
            _moving(each),
        ]
        for each in listed["nodes"]
    ]
    notes = [f"replicas: {listed['replicas']}"]
    if listed["replicas"] == "all" and _copies(listed) > 3:
        notes[0] += " (every node stores everything; to spread the load: gitquorum node replicas 3)"
    if "region" in places:
        notes.append(f"home region: {listed['home']}; read replicas in each other region: {listed['read_replicas']}")
    if listed["under_replicated"]:
        notes.append(f"repositories with too few copies: {listed['under_replicated']:,}")
    notes += [f"{each['node_id']}: {each['problem']}" for each in listed["nodes"] if each["problem"]]
    notes += [f"{name}: invited" for name in listed["invited"]]
    columns = ("node", "url", *places, "weight", "state", "repositories", "free", "moving")
    output.result(listed, Group(table(columns, rows), "", *notes))


def _stored(node: Mapping[str, Any]) -> object:
    if not node["read_replicas"]:
        return node["repositories"]
    behind = f"{node['behind_s']:,.0f} s behind" if node["behind_s"] else ""
    return _joined(
        f"{node['repositories']:,}" * bool(node["repositories"]), counted(node["read_replicas"], "read replica"), behind
    )


def _moving(node: Mapping[str, Any]) -> str:
    return _joined(*(f"{node[way]:,} {way}" for way in ("incoming", "outgoing") if node[way]))


def _joined(*parts: str) -> str:
    return ", ".join(filter(None, parts))


def _regions(listed: Listed) -> set[str]:
    return {each["region"] for each in listed["nodes"]}


def _copies(listed: Listed) -> int:
    active = len([each for each in listed["nodes"] if each["state"] == "active" and each["region"] == listed["home"]])
    return active if listed["replicas"] == "all" else min(active, int(listed["replicas"]))


def _call(url: str, method: str, path: str, what: str, body: Mapping[str, Any] | None = None) -> dict[str, Any]:
    try:
        answer = request(url, method, path, body=body, timeout_s=SURVEY_TIMEOUT_S if method == "GET" else TIMEOUT_S)
    except NodeSilent as error:
        code = Exit.UNKNOWN if error.sent and method != "GET" else Exit.UNAVAILABLE
        raise CommandError(f"{error}; it is safe to run this command again", code) from error
    if answer.body.get("type", "").endswith("/no-such-path"):
        raise CommandError(f"{what}: {url} runs a version that is too old; upgrade the cluster first (docs/upgrading.md)")
    if not answer.ok:
        raise refuse(answer, what)
    return dict(answer.body)
