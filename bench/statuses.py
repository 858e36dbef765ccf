"""Measures commit statuses on three nodes: ``python -m bench.statuses --gitea PATH``.

    fill     32 writers add the statuses to one of two identical repositories. One node is killed halfway, and then restarted
    write    the time to write one status, alternating with Gitea
    push     the time of a push and of a clone, alternating between the two repositories, once housekeeping has finished

Housekeeping starts early, and the rate limit is off. Exits with 1 if a time ratio exceeds its limit or a status is lost.
"""

import argparse
import os
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path

import urllib3

from bench.github_api import WARM_UP, Server, path_of, repository
from node.command.client import request
from tests.support.cluster.gitea import gitea
from tests.support.cluster.harness import git
from tests.support.cluster.lab import lab, machine, tell
from tests.support.waiting import wait

SETTINGS = {"JOIN_QUIET_S": "3", "REPLACED_PACKS_KEEP_S": "5", "CLIENT_REQUESTS_PER_S": "0"}
RATIOS_MAX = {"write a status": 1.0, "push": 1.1, "clone": 1.1}
FULL, PLAIN = "full", "plain"


def status(number):
    description, url = f"Build {number} has finished", f"https://ci.example.org/job/app/{number}/display/redirect"
    return {"state": "success", "context": f"ci/job-{number}", "description": description, "target_url": url}


def fill(cluster, server, commits, options):
    """Each writer takes one commit at a time, as a CI job does, and moves to the next node if a request fails. Returns the
    acknowledged contexts by commit, and figures about the run."""
    indexes, halfway, acknowledged, failures = count(), threading.Event(), defaultdict(set), []

    def post(http, node, commit, body):
        """Returns the node that has acknowledged the status."""
        for tried in range(node, node + 100):
            url = f"{cluster.nodes[tried % 3].url}/api/v3/repos/bench/{FULL}/statuses/{commit}"
            try:
                if (answer := http.request("POST", url, json=body)).status == 201:
                    return tried
                failures.append(str(answer.status))
            except urllib3.exceptions.HTTPError:
                failures.append("no answer")
            time.sleep(0.05)
        raise AssertionError(f"a status was not written: {failures[-3:]}")

    def write(node):
        http = urllib3.PoolManager(headers={"Authorization": server.authorization}, retries=False, timeout=60)
        while (index := next(indexes)) < len(commits):
            if index >= len(commits) // 2:
                halfway.set()
            for number in range(index, options.statuses, len(commits)):
                node = post(http, node, commits[index], status(number))
                acknowledged[commits[index]].add(status(number)["context"])

    began = time.perf_counter()
    with ThreadPoolExecutor(options.writers) as pool:
        writers = [pool.submit(write, number) for number in range(options.writers)]
        wait(lambda: halfway.is_set() or any(each.done() for each in writers), 7200, "half of the statuses are written", 0.01)
        cluster.kill(2)
        wait(lambda: failures, 60, "a writer notices the kill")
        cluster.start(2)
        for writer in writers:
            writer.result()
    rate = round(options.statuses / (time.perf_counter() - began))
    cluster.wait_well()
    return acknowledged, {"per_s": rate, "retried": {kind: failures.count(kind) for kind in sorted(set(failures))}}


def lost(server, acknowledged):
    missing = 0
    for commit, contexts in acknowledged.items():
        found, pages = set(), count(1)
        while page := server.call("", "GET", f"/repos/bench/{FULL}/statuses/{commit}?per_page=100&page={next(pages)}"):
            found.update(each["context"] for each in page)
        missing += len(contexts - found)
    return missing


def compare_writes(ours, theirs, commits, rounds):
    """Writes five statuses for each of the newest commits. In gitquorum, those commits already have statuses."""
    for number in range(WARM_UP + rounds):
        for server in [ours, theirs][:: 1 if number % 2 else -1]:
            server.call("status", "POST", f"/repos/bench/{FULL}/statuses/{commits[-1 - number // 5]}", status(-number))
            time.sleep(0.1)  # wait for the work that the server does after responding
    return [statistics.median(each.ms["status"][WARM_UP:]) for each in (ours, theirs)]


def compare_git(server, folder, rounds):
    work, header, ms = folder / "work", f"http.extraHeader=Authorization: {server.authorization}", defaultdict(list)
    git("clone", str(folder / FULL), str(work), "--branch=main", cwd=folder)
    for number in range(WARM_UP + rounds):
        (work / path_of(number)).write_text(f"changed = {number}\n")
        git("add", ".", cwd=work)
        git("commit", "-m", "Work", cwd=work)
        for name in [FULL, PLAIN][:: 1 if number % 2 else -1]:
            url, copy = f"{server.url}/bench/{name}.git", folder / "copy"
            for words in ("push", url, "main"), ("clone", "--bare", url, str(copy)):
                began = time.perf_counter()
                git("-c", header, *words, cwd=work)
                ms[words[0], name].append(1000 * (time.perf_counter() - began))
            shutil.rmtree(copy)
    return {what: [statistics.median(ms[what, name][WARM_UP:]) for name in (FULL, PLAIN)] for what in ("push", "clone")}


def pack_files(cluster):
    return sum(1 for _ in cluster.home.folder.glob(f"**/bench/{FULL}*.git/objects/pack/*.pack"))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gitea", default="gitea", help="the program")
    parser.add_argument("--broker", default="direct")
    parser.add_argument("--statuses", type=int, default=100_000)
    parser.add_argument("--commits", type=int, default=2000, help="among which the statuses are divided")
    parser.add_argument("--writers", type=int, default=32)
    parser.add_argument("--rounds", type=int, default=40)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    os.environ.update({f"GITQUORUM_{name}": value for name, value in SETTINGS.items()})
    with tempfile.TemporaryDirectory() as temporary, lab(options.broker, access="tokens") as cluster:
        url, folder = cluster.node(1).url, Path(temporary)
        assert request(url, "PATCH", "/access", body={"bench": {"kind": "user"}}).ok
        token = request(url, "POST", "/tokens", body={"for": "bench", "name": "bench", "may": "all"}).body["token"]
        ours = Server(url, "/api/v3", token)
        for name in (FULL, PLAIN):
            ours.load(repository(folder / name, ({path_of(n): f"value = {n}\n" * 150} for n in range(options.commits))))
        commits = git("rev-list", "--reverse", "main", cwd=folder / FULL).out.split()
        acknowledged, filled = fill(cluster, ours, commits, options)
        filled["lost"] = max(lost(Server(node.url, "/api/v3", token), acknowledged) for node in cluster.nodes)
        with gitea(options.gitea) as started:
            theirs = Server(started.url, "/api/v1", started.token)
            theirs.load(folder / FULL)
            time.sleep(3)  # Gitea registers a push in the background
            medians = {"write a status": compare_writes(ours, theirs, commits, options.rounds)}
        wait(lambda: 0 < pack_files(cluster) <= 3 * 20, 600, "housekeeping has finished", 1.0)
        filled["bytes"] = request(url, "GET", f"/repos/bench/{FULL}/quota").body["used_bytes"]
        medians |= compare_git(ours, folder, options.rounds)
    ratios = {what: round(first / second, 2) for what, (first, second) in medians.items()}
    lines = [f"{options.statuses:,} statuses: {filled}"]
    for what, (first, second) in medians.items():
        other = "Gitea" if what == "write a status" else "without statuses"
        lines.append(f"{what:15} {first:7.1f} ms   {other:16} {second:7.1f} ms   ratio {ratios[what]:.2f}")
    tell({"fill": filled, "median_ms": medians, "ratios": ratios, **machine()}, options.json, "\n".join(lines))
    sys.exit(int(filled["lost"] > 0 or any(ratios[what] > most for what, most in RATIOS_MAX.items())))


if __name__ == "__main__":
    main()
