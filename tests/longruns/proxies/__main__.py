"""``python -m tests.longruns.proxies PROGRAM…``: three clients use git through each proxy while the
nodes restart in turn.

Each program is nginx, haproxy or traefik, and runs twice: with the manual's settings, and with its
defaults. All runs share one cluster. git must never report the opposite of what the history shows.
With the manual's settings, no request may fail, and the nodes must log the clients' own addresses.
With the defaults, failures are only counted, and every third push also loses its answer.
``make test-proxies`` installs the programs, and runs this script.
"""

import argparse
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPSConnection
from pathlib import Path
from threading import Event
from urllib.parse import urlsplit

from node.cli.client.rest import NodeSilent, get, request
from node.cli.deploy.local.sockets import free_ports
from tests.longruns.proxies.client import PROTECTED, Client
from tests.longruns.proxies.configurations import Site, running
from tests.longruns.proxies.link import link_to
from tests.support.cluster.harness import run_gitquorum
from tests.support.cluster.machines import Machines
from tests.support.values.ssh import new_key, ssh_command
from tests.support.waiting import wait

CLIENTS = 3
TWO_PROBES_S = 5
"""A stopping node gives a proxy notice only if it has passed two probes. They are up to 2 s
apart."""
COLUMNS = (
    "written",
    "refused",
    "failed",
    "unknown",
    "opposite",
    "lost answers",
    "fetches",
    "failed fetches",
)


class Cluster:
    """Three nodes with TLS and SSH, set up for a proxy as the manual says.
    Each client has an account."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.machines = Machines(folder, access="tokens")
        port, ssh_port, *ssh_nodes = free_ports(5)
        self.site = Site(
            port,
            ssh_port,
            [urlsplit(url).port for url in self.machines.urls],
            ssh_nodes,
            self.machines.folders[0],
        )
        os.environ["SSL_CERT_FILE"] = str(self.site.keys / "ca.pem")
        self.tokens: list[str] = []

    def open(self) -> None:
        for number in range(3):
            self._start(number)
        wait(self.machines.ready, 120, "three nodes are ready")
        for number in range(CLIENTS):
            self.tokens.append(
                json.loads(self.gitquorum("user", "add", f"user{number}", "--json"))["token"]
            )
        self.gitquorum("group", "add", "team")
        for number in range(CLIENTS):
            self.gitquorum("group", "set", "team", f"user{number}", "write")
        new_key(self.folder / "id")
        self.gitquorum(
            "key", "add", str(self.folder / "id.pub"), "--name", "laptop", "--user", "user0"
        )
        _, *host_key = self.gitquorum("ssh", "known-hosts").splitlines()[-1].split()
        (self.folder / "known_hosts").write_text(
            f"[127.0.0.1]:{self.site.ssh_port} {' '.join(host_key)}\n"
        )

    def close(self) -> None:
        self.machines.close()

    def gitquorum(self, *words: str) -> str:
        return run_gitquorum(
            ["-C", str(self.site.keys), *words], dict(os.environ), self.folder, 60, ok=True
        ).out

    def restart(self, number: int) -> None:
        self.machines.stop(number)
        self._start(number)
        wait(self.machines.ready, 120, "the node is back", 0.2)

    def _start(self, number: int) -> None:
        self.machines.start(
            number,
            GITQUORUM_SSH_PORT=str(self.site.ssh_nodes[number]),
            GITQUORUM_PUBLIC_URL=f"https://localhost:{self.site.port}",
            GITQUORUM_TRUSTED_PROXIES='["127.0.0.1"]',
        )

    def written(self, name: str) -> Counter[str]:
        """Counts how often the history has set a ref to each commit."""
        changes = []
        headers = {"Authorization": f"Bearer {self.tokens[0]}"}
        while True:
            page = request(
                self.machines.urls[0],
                "GET",
                f"/repos/{name}/history?since={len(changes)}",
                headers=headers,
            ).body
            changes += page["changes"]
            if page["next"] is None:
                return Counter(
                    update["new"]
                    for change in changes
                    for each in change["requests"]
                    for update in each["updates"]
                )

    def logs_address(self, address: str) -> bool:
        """Whether a failed sign-in from this loopback address, through the proxy, is logged with
        that address."""
        with closing(
            HTTPSConnection("localhost", self.site.port, timeout=30, source_address=(address, 0))
        ) as connection:
            connection.request("GET", "/repos", headers={"Authorization": "Bearer gqt_mistyped"})
            assert connection.getresponse().status == 401
        with suppress(AssertionError):
            logs = [folder / "log" for folder in self.machines.folders]
            return wait(
                lambda: any(f'"{address}"' in log.read_text() for log in logs),
                10,
                "the address is logged",
            )
        return False


def serves(url: str) -> bool:
    with suppress(NodeSilent):
        return get(url, "/livez").ok
    return False


def check(
    cluster: Cluster, program: str, number: int, *, manual: bool
) -> tuple[Counter[str], list[str]]:
    """Runs one proxy through one round of restarts. Returns the counts and the problems."""
    site = cluster.site
    name = f"team/run{number}"
    folder = cluster.folder / f"run{number}"
    stop = Event()
    folder.mkdir()
    cluster.gitquorum("repo", "create", name)
    cluster.gitquorum("repo", "protect", name, PROTECTED, "--status", "ci")
    scheme = "https" if manual else "http"
    problems = []
    with ExitStack() as stack:
        stack.enter_context(running(program, site, folder, manual=manual))
        wait(lambda: serves(f"{scheme}://localhost:{site.port}"), 60, "the proxy reaches a node")
        links = [
            None if manual else stack.enter_context(link_to(site.port)) for _ in range(CLIENTS)
        ]
        ports = [link.port if link else site.port for link in links]
        urls = [
            f"{scheme}://x:{token}@localhost:{port}/{name}.git"
            for token, port in zip(cluster.tokens, ports, strict=True)
        ]
        if manual and Path(program).name == "haproxy":
            urls[0] = f"ssh://git@127.0.0.1:{site.ssh_port}/{name}.git"
        environment = {
            "GIT_SSL_CAINFO": os.environ["SSL_CERT_FILE"],
            "GIT_SSH_COMMAND": ssh_command(cluster.folder),
        }
        clients = [
            Client(folder / f"client{at}", urls[at], links[at], **environment)
            for at in range(CLIENTS)
        ]
        if manual and not cluster.logs_address(f"127.0.0.{number + 10}"):
            problems.append("the client's address was not logged")
        pool = stack.enter_context(ThreadPoolExecutor(CLIENTS))
        stack.callback(stop.set)
        working = [pool.submit(client.run, stop) for client in clients]

        def work_a_little() -> None:
            goals = [len(client.pushes) + 3 for client in clients]
            wait(
                lambda: all(
                    len(each.pushes) >= goal for each, goal in zip(clients, goals, strict=True)
                ),
                120,
                "clients push",
            )

        if manual:
            time.sleep(TWO_PROBES_S)
        for node in range(3):
            work_a_little()
            cluster.restart(node)
        work_a_little()
        stop.set()
        for each in working:
            each.result()
    written = cluster.written(name)
    pushes = [push for client in clients for push in client.pushes]
    allowed = {"written": (1,), "unknown": (0, 1)}
    opposite = [push for push in pushes if written[push.oid] not in allowed.get(push.told, (0,))]
    problems += [
        f"written {written[push.oid]} times, but git said: {push.said}" for push in opposite
    ]
    fetches = [fetch for client in clients for fetch in client.fetches]
    failures = [push.said for push in pushes if push.told in ("failed", "unknown")] + [
        ran.said for ran in fetches if ran.code
    ]
    (folder / "failures").write_text("\n".join(failures))
    counts = Counter(push.told for push in pushes)
    counts.update(
        {"opposite": len(opposite), "lost answers": sum(link.cuts for link in links if link)}
    )
    counts.update(
        {"fetches": len(fetches), "failed fetches": sum(ran.code != 0 for ran in fetches)}
    )
    needed = ("written", "refused", *(() if manual else ("lost answers",)))
    return counts, problems + [
        f"nothing counts as {each}" for each in needed if not counts[each]
    ] + (failures if manual else [])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument(
        "--only", choices=("manual", "defaults"), help="run only with these settings"
    )
    parser.add_argument("--keep", action="store_true", help="keep the logs even if all runs pass")
    options = parser.parse_args()
    runs = [
        (program, kind)
        for program in options.programs
        for kind in ("manual", "defaults")
        if options.only in (None, kind)
    ]
    # The proxy and the nodes must be stopped too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="proxies-"))
    failed = False
    with closing(Cluster(folder)) as cluster:
        cluster.open()
        for number, (program, kind) in enumerate(runs):
            counts, problems = check(cluster, program, number, manual=kind == "manual")
            print(  # noqa: T201
                f"{program}, {kind}:",
                ", ".join(f"{counts[each]} {each}" for each in COLUMNS),
                flush=True,
            )
            for problem in problems:
                print("  PROBLEM:", " ".join(problem.split())[:500], flush=True)  # noqa: T201
            failed |= bool(problems)
    if failed or options.keep:
        print(f"The logs are in {folder}")  # noqa: T201
    else:
        shutil.rmtree(folder)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
