"""Reads and changes a cluster's list of nodes, and waits for the changes to take effect.
Functions raise ``CommandError``."""

import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any
from urllib.parse import quote

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, request
from node.cli.client.stored import HEALTHY_PAGES_MAX, in_order, stranded_pages
from node.common.answers.members import ListedNode, ListedNodes
from node.common.text.wording import counted
from node.protocol.model.reasons import Reason, received

PATH = "/-/nodes"
TIMEOUT_S = 600.0
"""The timeout is long because every repository is processed when the first node is added, or when
any node is removed."""
SURVEY_TIMEOUT_S = 30.0
JOIN_TIMEOUT_S = 120.0
POLL_S = 0.5
STUCK_S = 30.0
"""How long to tolerate a lack of progress. It must exceed a node's restart time."""
ADD_TRIES = 5


def survey(url: str) -> ListedNodes:
    return call(url, "GET", PATH, "cannot list the nodes", ListedNodes)


def resolve(url: str, name: str) -> str:
    """Expands ``2`` to ``node-2``, unless a node has the id ``2``."""
    if name.isdecimal() and all(each["node_id"] != name for each in survey(url)["nodes"]):
        return f"node-{name}"
    return name


def add(url: str, body: Mapping[str, Any]) -> None:
    """The request is idempotent, so it is retried if a busy cluster misses a deadline."""
    for left in reversed(range(ADD_TRIES)):
        try:
            call(url, "POST", PATH, f"cannot add {body['node_id']}", ListedNodes, body)
        except CommandError as error:
            if not left or error.code is not Exit.UNAVAILABLE:
                raise
            time.sleep(2 * POLL_S)
        else:
            return


def update(url: str, name: str, body: Mapping[str, Any]) -> ListedNodes:
    path = f"{PATH}/{quote(name, safe='')}"
    return call(url, "PATCH", path, f"cannot change {name}", ListedNodes, body)


def set_placement(url: str, body: Mapping[str, Any]) -> ListedNodes:
    return call(url, "PATCH", PATH, "cannot change the placement", ListedNodes, body)


def wait_active(url: str, names: Collection[str], reporter: Reporter) -> ListedNodes:
    give_up_at = time.monotonic() + JOIN_TIMEOUT_S
    with reporter.waiting(f"waiting for {', '.join(names)} to join …"):
        while True:
            listed = survey(url)
            joining = [
                each
                for each in listed["nodes"]
                if each["node_id"] in names and each["state"] == "joining"
            ]
            if not joining:
                return listed
            if time.monotonic() >= give_up_at:
                reasons = "; ".join(
                    f"{each['node_id']} is still joining ({each['problem']})" for each in joining
                )
                raise CommandError(
                    f"{reasons}. The join continues; to cancel: gitquorum node remove NODE",
                    Exit.UNKNOWN,
                )
            time.sleep(POLL_S)


def watch(url: str, reporter: Reporter) -> ListedNodes:
    """Waits until all repositories have moved. Interrupting the wait does not stop the moves.

    Raises:
        CommandError: UNAVAILABLE if nothing has moved for a while and the remaining moves are
            blocked.
    """
    shown = ""
    before = list[str]()
    changed_at = time.monotonic()
    while True:
        listed = survey(url)
        if listed["settled"]:
            return listed

        line = _progress_line(listed)
        if line != shown:
            shown = line
            reporter.progress(shown)

        left = [moving(each) for each in listed["nodes"]]
        if left != before:
            before = left
            changed_at = time.monotonic()
        elif time.monotonic() - changed_at >= STUCK_S:
            obstacle = _obstacle(url, listed)
            if obstacle:
                raise CommandError(
                    f"the moves cannot finish: {obstacle}; for a fix, run: gitquorum doctor",
                    Exit.UNAVAILABLE,
                )
            changed_at = time.monotonic()
        time.sleep(2 * POLL_S)


def _progress_line(listed: ListedNodes) -> str:
    parts = []
    for node in listed["nodes"]:
        state = joined(moving(node), node["problem"])
        if state:
            parts.append(f"{node['node_id']}: {state}")
    return "; ".join(parts) or "waiting for the nodes to count their copies …"


def _obstacle(url: str, listed: ListedNodes) -> str:
    """Returns the reason why the moves are blocked, or an empty string if a large repository may
    still be in transit. A draining node does not count as an obstacle, even if it is down."""
    with suppress(CommandError, NodeSilent):
        all_work = all(each["reachable"] and not each["problem"] for each in listed["nodes"])
        lost = in_order(islice(stranded_pages(url), HEALTHY_PAGES_MAX if all_work else None))
        if lost:
            return (
                f"{counted(len(lost), 'repository has', 'repositories have')} no majority, "
                f"such as {lost[0].reference}"
            )

    unwell = [
        each
        for each in listed["nodes"]
        if each["problem"] and (each["reachable"] or each["state"] == "active")
    ]
    copying = any(each["incoming"] and not each["problem"] for each in listed["nodes"])
    if copying and not any(each["reachable"] for each in unwell):
        return ""
    return "; ".join(f"{each['node_id']}: {each['problem']}" for each in unwell)


def moving(node: ListedNode) -> str:
    incoming = f"{node['incoming']:,} incoming" if node["incoming"] else ""
    outgoing = f"{node['outgoing']:,} outgoing" if node["outgoing"] else ""
    return joined(incoming, outgoing)


def joined(*parts: str) -> str:
    return ", ".join(filter(None, parts))


class PartlyChecked(CommandError):
    """The node has checked only some of many repositories.
    It continues when the request is repeated."""


def call[Body: Mapping[str, object]](
    url: str,
    method: str,
    path: str,
    what: str,
    shape: type[Body],
    body: Mapping[str, Any] | None = None,
) -> Body:
    timeout_s = SURVEY_TIMEOUT_S if method == "GET" else TIMEOUT_S
    try:
        answer = request(url, method, path, body=body, timeout_s=timeout_s)
    except NodeSilent as error:
        code = Exit.UNKNOWN if error.sent and method != "GET" else Exit.UNAVAILABLE
        raise CommandError(f"{error}; it is safe to run this command again", code) from error

    if answer.problem.get("type", "").endswith("/address-not-recorded"):
        raise CommandError(answer.reason, Exit.UNKNOWN)
    if received(answer.problem.get("code"), answer.reason) is Reason.PARTLY_CHECKED:
        raise PartlyChecked(answer.reason)
    return answer.require(what, shape)
