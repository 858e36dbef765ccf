"""``python -m tests.longruns.growing``: adds nodes to a cluster and removes the original ones,
while git pushes and clones.

``--release`` names an older checkout with its own ``.venv``. That release creates the cluster and
its data, before an upgrade. The data includes large files, a fork and a webhook. Half of the
clients use SSH, and each request goes to a random node. The run fails if a push is refused or lost,
if a clone fails, or if webhooks, audit, backup or restore miss anything.
"""

import argparse
import json
import os
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

from node.cli.client.rest import acting_with, authorization, request
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import SSH_ABOVE, Home
from tests.longruns.rolling_upgrade import logged_errors
from tests.support.cluster.harness import free_port_range, git, refs_of, run
from tests.support.cluster.lab import Lab
from tests.support.values.git import LARGE_BYTES
from tests.support.values.ssh import new_key, ssh_command
from tests.support.waiting import wait

PATIENCE_S = 180
NEW = sys.executable


class Receiver(ThreadingHTTPServer):
    """Records every ref value reported by a webhook."""

    def __init__(self):
        self.seen = seen = set()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                data = json.loads(self.rfile.read(int(self.headers["content-length"])))["data"]
                seen.update((data["repository"], ref["ref"], ref["after"]) for ref in data["refs"])
                self.send_response_only(204)
                self.end_headers()

        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"


class Client:
    """Pushes to its own branch.
    Every third push contains a large file and a large pack, and is followed by a clone."""

    def __init__(self, scene, number):
        self.scene = scene
        self.ssh = number % 2
        self.repository = scene.repositories[number % len(scene.repositories)]
        self.branch = f"client-{number}"
        self.path = scene.folder / self.branch
        self.commits = 0
        self.acknowledged = []
        self.busy = threading.Lock()
        scene.git("init", "-b", self.branch, self.path)
        scene.git("lfs", "install", "--local", cwd=self.path)
        (self.path / ".gitattributes").write_text("*.bin filter=lfs -text\n")

    def step(self):
        scene = self.scene
        large = self.commits % 3 == 0
        self.commits += 1
        (self.path / "file").write_bytes(os.urandom(LARGE_BYTES if large else 100))
        if large:
            (self.path / "large.bin").write_bytes(os.urandom(200_000))
        scene.git("add", ".", cwd=self.path)
        scene.git("commit", "-m", "Work", cwd=self.path)
        self.tip = scene.git("rev-parse", "HEAD", cwd=self.path).out.strip()
        if self._try("push", self.branch):
            self.acknowledged.append(self.tip)
            clone = f"{self.path}.git"
            if large and self._try("clone", "--bare", "--single-branch", "-b", self.branch, clone):
                assert scene.git("rev-parse", "HEAD", cwd=clone).out.strip() == self.tip, (
                    "a clone lacks an acknowledged push"
                )
                shutil.rmtree(clone)

    def _try(self, command, *arguments):
        scene = self.scene
        with self.busy:
            node = random.choice(scene.serving)
            url = (
                f"ssh://git@127.0.0.1:{node.port + SSH_ABOVE}"
                if self.ssh
                else node.url.replace("//", f"//ada:{scene.token}@")
            )
            ran = scene.git(
                command, f"{url}/{self.repository}.git", *arguments, cwd=self.path, ok=False
            )
        scene.done.append(f"{command} over {'SSH' if self.ssh else 'HTTP'}")
        if ran.code:
            scene.failures.append(f"{time.strftime('%X')} {command} through {node.id}: {ran.err}")
        return None if ran.code else ran


class Scene:
    def __init__(self, folder, receiver, options):
        self.folder = folder
        self.receiver = receiver
        self.options = options
        self.home = Home(folder / "state")
        self.restored = Home(folder / "restored")
        self.python = (
            str(options.release.resolve() / ".venv/bin/python") if options.release else NEW
        )
        self.repositories = [f"ada/project-{number}" for number in range(options.repositories)]
        self.done = []
        self.failures = []
        self.began_at = time.monotonic()

    def cli(self, *arguments, home=None):
        environment = {
            name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")
        }
        environment |= {
            "HOME": str(self.folder),
            "GITQUORUM_HOOK_TARGETS": json.dumps([self.receiver.url]),
        }
        command = [self.python, "-P", "-m", "node", "-C", (home or self.home).folder, *arguments]
        return run(list(map(str, command)), environment, self.folder, PATIENCE_S)

    def git(self, *arguments, cwd=None, ok=True):
        return git(
            *map(str, arguments),
            cwd=cwd or self.folder,
            ok=ok,
            GIT_SSH_COMMAND=ssh_command(self.folder),
        )

    def rest(self, method, path, body=None):
        answer = request(self.serving[0].url, method, path, body=body, timeout_s=PATIENCE_S)
        assert answer.ok, answer
        return answer.body

    def report(self, stage):
        line = {
            "stage": stage,
            "at_s": round(time.monotonic() - self.began_at),
            **Counter(self.done),
        }
        sys.stdout.write(json.dumps({**line, "failures": len(self.failures)}) + "\n")
        sys.stdout.flush()

    def found(self):
        options = self.options
        port = free_port_range(self.options.to)
        self.cli(
            "up",
            "--nodes",
            options.nodes,
            "--broker",
            options.broker,
            "--base-port",
            port,
            "--admin",
            "ada",
        )
        self.serving = self.founders = self.everybody = self.home.load().nodes

    def fill(self):
        self.token = self.rest("POST", "/tokens", {"for": "ada", "name": "clients"})["token"]
        self.rest(
            "PATCH", "/access", {"ada": {"keys": {"id": {"key": new_key(self.folder / "id")}}}}
        )
        known = self.cli("ssh", "known-hosts").out.splitlines()
        (self.folder / "known_hosts").write_text(
            "".join(f"* {line.partition(' ')[2]}\n" for line in known)
        )
        self.cli("hook", "add", "ci", self.receiver.url, "--repos", "ada/*")
        self.clients = [Client(self, number) for number in range(self.options.clients)]
        parent, fork, *others = self.repositories
        for name in (parent, *others):
            self.rest("POST", "/repos", {"repo_id": name})
        self.clients[0].step()
        self.rest("POST", "/repos", {"repo_id": fork, "from": parent})

    @contextmanager
    def load(self):
        stop = threading.Event()

        def work(client):
            while not stop.wait(random.uniform(0, 2 * self.options.pause)):
                client.step()

        with ThreadPoolExecutor(len(self.clients)) as pool:
            self.workers = [pool.submit(work, client) for client in self.clients]
            try:
                yield
            finally:
                stop.set()
                for worker in self.workers:
                    worker.result()

    def progress(self, stage):
        """Waits until each client has pushed once more."""
        for client, worker, before in zip(
            self.clients, self.workers, [len(c.acknowledged) for c in self.clients], strict=True
        ):
            wait(
                lambda c=client, w=worker, n=before: len(c.acknowledged) > n or w.done(),
                PATIENCE_S,
                "pushes continue",
            )
        self.report(stage)

    @contextmanager
    def out_of_rotation(self, node):
        """Takes a node out of rotation, as a load balancer does.
        If no other node is available, the clients wait."""
        others = tuple(each for each in self.serving if each.id != node.id)
        self.serving = others or self.serving
        with ExitStack() as held:
            for client in self.clients:
                held.enter_context(client.busy)
                if others:
                    held.close()
            yield
        self.serving = self.home.load().nodes

    def upgrade(self):
        self.python = NEW
        lab = Lab(self.home, self.home.load())
        for number, node in enumerate(self.founders, 1):
            with self.out_of_rotation(node):
                processes.stop([node], PATIENCE_S)
                self.cli("start", node.id)
                lab.wait_well(PATIENCE_S)
                wait(
                    lambda at=number: lab.local(at, "/health")["ssh"] == "open",
                    PATIENCE_S,
                    "SSH is served",
                )
        self.cli("upgrade", "finalize")
        self.cli("node", "replicas", "3", "--yes")
        self.progress("upgraded")

    def grow(self):
        self.cli("up", "--nodes", self.options.to)
        self.serving = self.everybody = self.home.load().nodes
        self.cli("node", "list", "--watch")
        self.progress(f"grown to {len(self.serving)} nodes")

    def shrink(self):
        for node in self.founders[: self.options.to - 3]:
            self.cli("node", "drain", node.id, "--watch")
            with self.out_of_rotation(node):
                self.cli("node", "remove", node.id, "--yes")
            assert not list(node.data.glob("ada/*.git")), "a drained node keeps no copy"
            self.progress(f"{node.id} removed")

    def check(self):
        for name in self.repositories:
            assert self.rest("GET", f"/repos/{name}/voters")["voters"] == [
                node.id for node in self.serving
            ]
        assert "at version" in self.cli("repo", "where", self.repositories[0]).out
        tips = {
            (client.repository, f"refs/heads/{client.branch}", client.tip)
            for client in self.clients
        }
        wait(lambda: tips <= self.receiver.seen, PATIENCE_S, "webhooks report every branch")
        audited = self.cli("audit", "--json", "--node", self.serving[-1].id).out
        assert not [
            tip for client in self.clients for tip in client.acknowledged if tip not in audited
        ]
        self.cli("verify")
        backups = self.folder / "backups"
        self.cli("backup", backups)
        self.cli("backup", "verify", backups)
        self.check_clones(self.serving[-1], tips)
        self.cli(
            "up",
            "--nodes",
            1,
            "--broker",
            "direct",
            "--base-port",
            free_port_range(1),
            "--admin",
            "ada",
            home=self.restored,
        )
        self.cli("restore", backups, home=self.restored)
        with acting_with(CredentialStore(self.restored)):
            self.check_clones(self.restored.load().nodes[0], tips)
        self.report("checked")

    def check_clones(self, node, tips):
        """Checks that clones contain each client's last push.
        That push descends from all earlier pushes by the same client."""
        found = set()
        header = f"http.extraHeader=Authorization: {authorization(node.url)['Authorization']}"
        for name in self.repositories:
            mirror = self.folder / "mirror.git"
            self.git(
                "clone",
                "--mirror",
                "-c",
                header,
                f"{node.url}/{name}.git",
                mirror,
            )
            self.git("fsck", "--strict", cwd=mirror)
            refs = refs_of(self.git("show-ref", cwd=mirror, ok=False).out)
            if refs:
                self.git("lfs", "fetch", "--all", cwd=mirror)
                assert any(path.is_file() for path in (mirror / "lfs/objects").rglob("*"))
            found |= {(name, *ref) for ref in refs.items()}
            shutil.rmtree(mirror)
        assert tips <= found, tips - found


def prove(folder, arguments):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--release", type=Path)
    parser.add_argument("--broker", default="direct", choices=("direct", "local", "docker"))
    parser.add_argument("--nodes", type=int, default=3, help="at the start (3)")
    parser.add_argument(
        "--to",
        type=int,
        default=6,
        help="nodes after growing (6); founders then leave until three remain",
    )
    parser.add_argument("--clients", type=int, default=10)
    parser.add_argument("--repositories", type=int, default=5, help="at least 2 (5)")
    parser.add_argument(
        "--pause", type=float, default=1.0, help="mean seconds between the pushes of one client (1)"
    )
    options = parser.parse_args(arguments)
    with Receiver() as receiver, ExitStack() as stack:
        threading.Thread(target=receiver.serve_forever).start()
        stack.callback(receiver.shutdown)
        scene = Scene(folder, receiver, options)
        stack.callback(lambda: sys.stderr.writelines(scene.failures[:10]))
        for home in (scene.home, scene.restored):
            stack.callback(lambda home=home: home.exists and scene.cli("down", home=home))
        scene.found()
        stack.enter_context(acting_with(CredentialStore(scene.home)))
        scene.fill()
        with scene.load():
            scene.progress("founded")
            if options.release:
                scene.upgrade()
            scene.grow()
            scene.shrink()
        scene.check()
    assert not scene.failures
    return scene


def main():
    folder = Path(tempfile.mkdtemp(prefix="gitquorum-growing-"))
    sys.stderr.write(f"data, kept if the run fails: {folder}\n")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    errors = logged_errors(SimpleNamespace(nodes=prove(folder, sys.argv[1:]).everybody))
    sys.stdout.write(
        f"no push was refused or lost; unexpected errors in the logs: {dict(errors)}\n"
    )
    if errors:
        sys.exit(1)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
