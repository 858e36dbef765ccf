"""The routine operations. Each function runs one round on one cluster."""

import os
import shutil
import signal
from collections.abc import Callable
from functools import partial
from tempfile import TemporaryDirectory
from typing import Any

import urllib3

from bench.years.clusters import OUTPUT, PATIENCE_S, AgedCluster
from bench.years.meter import Figures, command, measuring
from node.cli.client.rest import request
from node.cli.deploy.local import docker, git_credentials, grow, processes
from node.cli.deploy.running.waiting import why_not_ready
from tests.support.cluster.lab import Lab
from tests.support.cluster.long_history import REPOSITORIES
from tests.support.waiting import wait

RESTARTED = 3
NEW = 4
PAGE_VIEWS = 5
SCRUB_INTERVAL_S = 3


def doctor(aged: AgedCluster) -> Figures:
    return command(aged.lab, "doctor")


def backup(aged: AgedCluster) -> Figures:
    with TemporaryDirectory() as folder:
        return command(aged.lab, "backup", folder)


def audit(aged: AgedCluster) -> Figures:
    since = f"--since={aged.last_week:%FT%T}"
    return command(aged.lab, "audit", "--quick", since, shows="token job-1-0")


def access_log(aged: AgedCluster) -> Figures:
    since = f"--since={aged.last_week:%FT%T}"
    return command(aged.lab, "access", "log", since, shows="token job-1-0")


def pages(aged: AgedCluster) -> Figures:
    cluster = aged.lab
    tabs = ("", "/log", "/refs", "/pushes", "/settings")
    paths = [f"/{REPOSITORIES[0]}{tab}" for tab in tabs]
    paths += ["/", "/-/cluster", "/-/admin/accounts", "/-/admin/log"]
    paths.append(f"/-/admin/log?from={aged.last_week:%F}")
    token = git_credentials.secrets(aged.home)[0]
    url = cluster.node(1).url
    fetch = partial(urllib3.request, timeout=PATIENCE_S, redirect=False)
    form = {
        "Accept": "text/html",
        "Origin": url,
        "Content-Type": "application/x-www-form-urlencoded",
    }
    signed_in = fetch("POST", f"{url}/-/sign-in", body=f"token={token}", headers=form)
    headers = {"Accept": "text/html", "Cookie": signed_in.headers["set-cookie"].partition(";")[0]}
    with measuring(cluster, 1) as figures:
        for path in paths * PAGE_VIEWS:
            answer = fetch("GET", url + path, headers=headers)
            assert answer.status == 200, (path, answer.status)
            assert b"<main" in answer.data, path
    return figures


def start(aged: AgedCluster) -> Figures:
    _stop(aged.lab)
    return _started(aged.lab)


def crash(aged: AgedCluster) -> Figures:
    aged.lab.kill(RESTARTED)
    return _started(aged.lab)


def scrub(aged: AgedCluster) -> Figures:
    """Measures a scheduled pass after the first, which is thorough. The CPU time is that of a whole
    interval, so it includes a step of the rotation through old history."""
    cluster = aged.lab
    node = cluster.node(RESTARTED)
    state: dict[str, Any] = {}

    def has_ended(run: int) -> bool:
        state.update(request(node.url, "GET", "/scrub").body)
        return state["run"] >= run and not state["running"]

    _stop(cluster)
    often = {**os.environ, "GITQUORUM_SCRUB_INTERVAL_S": str(SCRUB_INTERVAL_S)}
    processes.start(node, environ=often)
    _until(lambda: not why_not_ready(node) and has_ended(1), "the first pass has ended")
    following = state["run"] + 1
    with measuring(cluster, RESTARTED) as figures:
        _until(lambda: has_ended(following), "the next pass has ended")
    assert not state["found"], state
    figures["time_s"] = (state["ended_at_ms"] - state["begun_at_ms"]) / 1000
    _stop(cluster)
    return figures


def rejoin(aged: AgedCluster) -> Figures:
    """Measures a node with an empty disk, until it votes on every repository."""
    cluster = aged.lab
    node = cluster.node(RESTARTED)
    _stop(cluster)
    shutil.rmtree(node.data)
    node.log.write_text("")
    with measuring(cluster, RESTARTED) as figures:
        cluster.start(RESTARTED)
        _until(lambda: "all repositories restored" in node.log.read_text(), "the node votes")
    _stop(cluster)  # its download of the old history would disturb the other cluster
    return figures


def move(aged: AgedCluster) -> Figures:
    """Measures a fourth node from its admission until it votes on its share of the repositories."""
    if not aged.lab.alive(RESTARTED):
        aged.discard()
    with aged.operated():
        new = grow.new_nodes(aged.home, aged.lab.cluster, NEW)
        grow.prepare(aged.home, aged.lab.cluster, new, docker.IMAGE)
    with aged.operated():
        cluster = aged.lab
        cluster.start(NEW)
        _until(lambda: cluster.local(NEW, "/health"), "the new node answers")
        with measuring(cluster, NEW) as figures:
            grow.admit(aged.home, cluster.cluster, new, cluster.node(1).url, OUTPUT)
            wait(lambda: _has_moved(cluster), PATIENCE_S, "the new node votes", 0.25)
    aged.discard()
    return figures


def _has_moved(cluster: Lab) -> bool:
    url = cluster.node(1).url
    answers = [request(url, "GET", f"/repos/{name}/voters") for name in REPOSITORIES]
    if not all(each.ok and each.body["voters"] == each.body["target"] for each in answers):
        return False
    return any(cluster.node(NEW).id in each.body["voters"] for each in answers)


def _started(cluster: Lab) -> Figures:
    with measuring(cluster, RESTARTED) as figures:
        cluster.start(RESTARTED)
        _until(lambda: not why_not_ready(cluster.node(RESTARTED)), "the node can write")
    cluster.wait_well(PATIENCE_S)
    return figures


def _stop(cluster: Lab) -> None:
    if cluster.alive(RESTARTED):
        cluster.signal(RESTARTED, signal.SIGTERM)
        _until(lambda: not cluster.alive(RESTARTED), "the node has stopped")


def _until(condition: Callable[[], object], what: str) -> None:
    wait(condition, PATIENCE_S, what, 0.05)


OPERATIONS = {
    each.__name__: each
    for each in (doctor, backup, pages, audit, access_log, start, crash, scrub, rejoin, move)
}
"""They run in this order, because the last three leave a node stopped."""
