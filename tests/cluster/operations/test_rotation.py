"""Tests rotating the shared keys after a node is removed, while git pushes over TLS. Each node has
its own folder."""

import json
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from standardwebhooks import Webhook, WebhookVerificationError

from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.deploy.machines import init_machines
from tests.support.cluster.harness import free_port_range, git_environment
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.hooks import HttpReceiver
from tests.support.waiting import wait

pytestmark = [pytest.mark.slow, pytest.mark.long]

KINDS = ("ca", "hook", "ssh")


class Machines:
    def __init__(self, stack, folder, capsys, target):
        port = free_port_range(8)
        self.urls = {number: f"https://127.0.0.1:{port + number - 1}" for number in (1, 2, 3, 4)}
        made = init_machines(folder, list(self.urls.values()), "test", Recorder())["made"]
        self.folders = {number: folder / name for number, name in zip(self.urls, made, strict=True)}
        self.processes = {}
        self._stack = stack
        self._capsys = capsys
        for number, each in self.folders.items():
            settings = f'hook_targets = ["{target}"]\nssh_port = {port + number + 3}\n'
            (each / "node.toml").write_text(settings + (each / "node.toml").read_text())
            self.start(number)

    def start(self, number):
        log = self._stack.enter_context((self.folders[number] / "log").open("ab"))
        command = [
            sys.executable,
            "-P",
            "-m",
            "node",
            "serve",
            "--config",
            self.folders[number] / "node.toml",
        ]
        self.processes[number] = self._stack.enter_context(
            subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        )
        self._stack.callback(self.processes[number].kill)

    def stop(self, number):
        self.processes[number].terminate()
        self.processes[number].wait(40)

    def run(self, number, command):
        code = main(["-C", str(self.folders[number]), *command.split()])
        self.out, self.err = self._capsys.readouterr()
        return code

    def do(self, number, command):
        assert self.run(number, f"{command} --json") == Exit.OK, self.err
        return json.loads(self.out)

    def findings(self, number):
        self.run(number, "doctor --json")
        return [each for each in json.loads(self.out) if each["check"] == "rotation"]


def test_all_keys_are_rotated_after_a_removal_and_no_push_fails(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("GITQUORUM_ACCESS", "tokens")
    work = tmp_path / "work"
    trusted = tmp_path / "trusted.pem"
    old_ca = tmp_path / "old.pem"
    done = threading.Event()

    def git(*arguments, ca=trusted):
        command = ["git", "-C", work, *arguments]
        environment = git_environment(GIT_SSL_CAINFO=str(ca))
        return subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=60, check=False
        )

    def remote(number):
        return machines.urls[number].replace("://", f"://ada:{token}@") + "/ada/web.git"

    def push_until_done():
        pushes = []
        while not done.is_set():
            git("commit", "--allow-empty", "-m", "more")
            pushes.append(git("push", remote(1 + len(pushes) % 2), "HEAD:refs/heads/main"))
        return pushes

    def verifies(number, secret):
        wait(
            lambda: machines.run(number, f"hook test ci --node {number}") == Exit.OK,
            30,
            "a test event",
        )
        posted = receiver.posted[-1]
        try:
            return bool(Webhook(secret).verify(posted.body, dict(posted.headers)))
        except WebhookVerificationError:
            return False

    with ExitStack() as stack:
        receiver = stack.enter_context(HttpReceiver())
        machines = Machines(stack, tmp_path, capsys, receiver.url)
        wait(lambda: machines.run(1, "user add ada --json") == Exit.OK, 90, "the cluster", 1)
        token = json.loads(machines.out)["token"]
        machines.do(1, "repo create ada/web")
        old_secret = machines.do(1, f"hook add ci {receiver.url}/events --repos ada/*")["secret"]
        old_hosts = machines.do(1, "ssh known-hosts --node 1")
        machines.do(1, "node drain 4 --watch")
        machines.do(1, "node remove 4")
        assert all(f"gitquorum {kind} rotate" in machines.err for kind in KINDS)
        removed = {file: file.read_bytes() for file in machines.folders[4].glob("*.key*")}
        for copy in (trusted, old_ca):
            shutil.copy(machines.folders[1] / "ca.pem", copy)
        work.mkdir()
        git("init")
        machines.stop(3)
        pushing = stack.enter_context(ThreadPoolExecutor(1)).submit(push_until_done)
        stack.callback(done.set)

        assert [machines.run(1, f"{kind} rotate") for kind in KINDS] == [Exit.UNAVAILABLE] * 3
        assert machines.run(2, "ca rotate --finish") == Exit.UNAVAILABLE
        machines.start(3)
        wait(
            lambda: [each["state"] for each in machines.findings(2)] == ["problem"] * 3,
            60,
            "node-3",
            1,
        )
        assert len(machines.do(3, "ca rotate")["clients"]) == 1
        machines.do(2, "ssh rotate")
        (hook,) = machines.do(2, "hook rotate")["hooks"]
        assert [each["state"] for each in machines.findings(3)] == ["note"] * 3
        assert all(
            verifies(number, secret) for number in (1, 3) for secret in (old_secret, hook["secret"])
        )
        shutil.copy(machines.folders[3] / "ca.pem", tmp_path / "both.pem").replace(trusted)

        for kind in KINDS:
            machines.do(2, f"{kind} rotate --finish")
        assert machines.findings(1) == []
        assert verifies(3, old_secret) is False
        assert verifies(3, hook["secret"]) is True
        wait(
            lambda: not set(old_hosts) & set(machines.do(3, "ssh known-hosts --node 1")),
            30,
            "the new host keys",
        )
        done.set()
        pushes = pushing.result()
        assert len(pushes) > 5
        assert [push.stderr for push in pushes if push.returncode] == []
        for number in (1, 2, 3):
            assert (
                git("ls-remote", remote(number), ca=machines.folders[1] / "ca.pem").returncode == 0
            )
            assert "certificate" in git("ls-remote", remote(number), ca=old_ca).stderr
        assert {file: file.read_bytes() for file in machines.folders[4].glob("*.key*")} == removed
