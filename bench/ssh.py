"""Measures the cost of SSH on three real nodes, with OpenSSH and stock git (``docs/performance.md``). SSH and HTTP runs
alternate, and each comparison is the median of their ratios.

    python -m bench.ssh [--mb 500] [--clones 3]
"""

import argparse
import os
import shutil
import socket
import tempfile
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from subprocess import DEVNULL, PIPE, Popen
from threading import Event

from node.command.access.tokens import issue
from node.command.client import request
from node.command.local import processes
from node.command.local.home import SSH_ABOVE
from tests.support.cluster.harness import Work, git, git_environment
from tests.support.cluster.lab import Lab, lab, machine, spread, tell
from tests.support.cluster.stock_git import run
from tests.support.values.ssh import new_key, ssh_command
from tests.support.waiting import wait

ROUNDS = 20
FLOOD_PER_S = 200


def seconds(work: Callable[[], object]) -> float:
    began_at = time.monotonic()
    work()
    return time.monotonic() - began_at


class Bench:
    def __init__(self, cluster: Lab, folder: Path) -> None:
        node, self.folder = cluster.node(1), folder
        self.port, self.node = node.port + SSH_ABOVE, processes.running(node)
        record = {"kind": "user", "keys": {"desk": {"key": new_key(folder / "id")}}}
        assert request(node.url, "PATCH", "/access", body={"pusher": record}).ok
        (folder / "known_hosts").write_text("\n".join(request(node.url, "GET", "/-/ssh").body["known_hosts"]) + "\n")
        http = node.url.replace("://", f"://x:{issue(node.url, 'pusher', 'bench', 'write', 0)['token']}@")
        self.urls = {"http": http, "ssh": f"ssh://git@127.0.0.1:{self.port}"}
        self.ssh = [*ssh_command(folder).split(), "-T", "-p", str(self.port), "git@127.0.0.1"]
        self.environment = git_environment(GIT_SSH_COMMAND=ssh_command(folder))
        for name in ("large", "small"):
            cluster.create(f"pusher/{name}")
        self.small = Work.init(folder / "small")
        wait(lambda: cluster.local(1, "/health").get("ssh") == "open", 30, "the port is open")

    def greet(self) -> float:
        return seconds(lambda: run(self.ssh, self.environment, DEVNULL))

    def push(self, protocol: str = "http") -> float:
        self.small.commit()
        command = ["git", "push", f"{self.urls[protocol]}/pusher/small.git", "main"]
        return seconds(lambda: run(command, self.environment, DEVNULL, self.small.path))

    def clone(self, protocol: str) -> float:
        copy = tempfile.mkdtemp(dir=self.folder)
        command = ["clone", "--bare", f"{self.urls[protocol]}/pusher/large.git", copy]
        took_s = git(*command, cwd=self.folder, timeout_s=600, GIT_SSH_COMMAND=ssh_command(self.folder)).seconds
        shutil.rmtree(copy)
        return took_s

    def signing_in(self) -> dict[str, float]:
        """Measures the cost of signing in. A child's CPU time is read once it has signed in, while it is still connected."""
        first_s, greetings = self.greet(), [self.greet() for _ in range(ROUNDS)]
        (fork_server,) = (each for each in self.node.children() if "node.ssh.process" in each.cmdline())
        alone_mb, before = fork_server.memory_full_info().pss / 1e6, sum(self.node.cpu_times()[:2])
        held = []
        for _ in range(ROUNDS):
            held.append(Popen([*self.ssh, "git-receive-pack pusher/small"], stdin=PIPE, stdout=PIPE))
            held[-1].stdout.read(4)
        children, node_s = fork_server.children(), sum(self.node.cpu_times()[:2]) - before
        child_ms = median(int(Path(f"/proc/{each.pid}/schedstat").read_text().split()[0]) / 1e6 for each in children)
        each_mb = median(each.memory_full_info().pss for each in children) / 1e6
        for client in held:
            client.communicate(b"0000")
        return {
            "first_greeting_ms": 1000 * first_s,
            "greeting_ms": 1000 * median(greetings),
            "server_processor_ms": child_ms + 1000 * node_s / ROUNDS,
            "forker_mb": alone_mb,
            "connection_mb": each_mb,
            "small_push_more_ms": 1000 * median(self.push("ssh") - self.push("http") for _ in range(ROUNDS)),
        }

    def flooded(self) -> dict[str, object]:
        """A client at another address opens connections, keeps the last 300 open, and never signs in."""
        enough, opened = Event(), deque[socket.socket]()

        def flood() -> float:
            began_at, count = time.monotonic(), 0
            while not enough.wait(max(0, began_at + count / FLOOD_PER_S - time.monotonic())):
                opened.append(socket.create_connection(("127.0.0.1", self.port), source_address=("127.0.0.2", 0)))
                count += 1
                if len(opened) > 300:
                    opened.popleft().close()
            return count / (time.monotonic() - began_at)

        with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
            stack.callback(enough.set)
            rate = pool.submit(flood)
            time.sleep(3)
            greetings, pushes = zip(*((self.greet(), self.push()) for _ in range(ROUNDS)), strict=True)
        for each in opened:
            each.close()
        return {"flood_per_s": rate.result(), "flooded_greeting_s": spread(greetings), "flooded_push_s": spread(pushes)}

    def clones(self, megabytes: int, rounds: int) -> dict[str, object]:
        large = Work.init(self.folder / "large")
        for number in range(megabytes // 10):
            (large.path / str(number)).write_bytes(os.urandom(10**7))
        quick = ("-c", "core.compression=0", "-c", "core.bigFileThreshold=1m")
        large.git(*quick, "add", ".")
        large.git("commit", "-m", "large")
        pushed = git(
            *quick,
            "push",
            f"{self.urls['ssh']}/pusher/large.git",
            "main",
            cwd=large.path,
            timeout_s=600,
            GIT_SSH_COMMAND=ssh_command(self.folder),
        )
        shutil.rmtree(large.path)
        for protocol in self.urls:
            self.clone(protocol)
        pairs = [(self.clone("ssh"), self.clone("http")) for _ in range(rounds)]
        beside = [(self.beside("ssh"), self.beside("http")) for _ in range(rounds)]
        return {
            "large_push_s": pushed.seconds,
            "clone_s": pairs,
            "clone_ratio": median(ssh / http for ssh, http in pairs),
            "push_beside_clones_s": beside,
            "push_beside_clones_ratio": median(ssh / http for ssh, http in beside),
        }

    def beside(self, protocol: str) -> float:
        """Returns the median time of a small push over HTTP during four clones."""
        with ThreadPoolExecutor(4) as pool:
            clones, pushes = [pool.submit(self.clone, protocol) for _ in range(4)], []
            while not any(each.done() for each in clones):
                pushes.append(self.push())
            for each in clones:
                each.result()
        return median(pushes)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.ssh", description=__doc__)
    parser.add_argument("--mb", type=int, default=500, help="of the repository that is cloned; 0: no clones")
    parser.add_argument("--clones", type=int, default=3, help="rounds of them")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, lab(access="tokens") as cluster:
        bench = Bench(cluster, Path(folder))
        result = bench.signing_in() | bench.flooded() | (bench.clones(options.mb, options.clones) if options.mb else {})
    tell(result | machine(), True, "")


if __name__ == "__main__":
    main()
