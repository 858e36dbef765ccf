"""Three stock git clients that keep pushing through the Service: two over HTTPS and one over SSH.
None repeats a push.

Each push creates a tag of its own, so that every acknowledgement can be checked at the end.
"""

import subprocess
import threading
import time
from collections import defaultdict
from contextlib import contextmanager
from itertools import count

from tests.support.cluster.harness import run
from tests.support.farm import Client, optional_farm

PAUSE_S = 1.0
PUSH_S = 90.0


class Pushers:
    def __init__(self, folder, environment, token):
        self._folder = folder
        self.step = ""
        self.acknowledged = defaultdict(list)
        """The tags with their commits, by the step in which the push began."""
        self.failed = defaultdict(list)
        """Git's messages, by the step in which the push began."""
        self.slowest_s = defaultdict(float)
        self.https = f"https://ada:{token}@git.example.org/ada/demo.git"
        self.ssh = "git@git.example.org:ada/demo.git"
        ssh = (
            f"ssh -F /dev/null -i {folder}/id -o UserKnownHostsFile={folder}/known -o "
            "StrictHostKeyChecking=accept-new"
        )
        ca_file = f"{folder}/git-helm/keys/ca.pem"
        self._farm_client = Client(lambda: ["https://git.example.org"], token, ca_file)
        self._environment = environment | {
            "GIT_SSL_CAINFO": ca_file,
            "GIT_SSH_COMMAND": ssh,
        }

    def git(self, *words, ok=True):
        command = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org", *words]
        return run(command, self._environment, self._folder, PUSH_S, ok)

    @contextmanager
    def running(self):
        with optional_farm(self._farm_client), self._pushing():
            yield

    @contextmanager
    def _pushing(self):
        stop = threading.Event()
        clients = {"https-1": self.https, "https-2": self.https, "ssh": self.ssh}
        threads = [
            threading.Thread(target=self._push, args=(*client, stop)) for client in clients.items()
        ]
        for thread in threads:
            thread.start()
        try:
            yield
            assert all(thread.is_alive() for thread in threads), "a client has crashed"
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def lost(self):
        """Returns the acknowledged pushes that a fresh clone lacks."""
        self.git("clone", "--quiet", "--mirror", self.https, "mirror")
        self.git("-C", "mirror", "fsck", "--strict")
        found = self.git(
            "-C", "mirror", "for-each-ref", "--format=%(refname) %(objectname)"
        ).out.splitlines()
        return {each for pushes in self.acknowledged.values() for each in pushes} - set(found)

    def _push(self, client, url, stop):
        self.git("init", "--quiet", client)
        for number in count():
            if stop.wait(PAUSE_S):
                return
            tag = f"refs/tags/{client}-{number}"
            step = self.step
            self.git("-C", client, "commit", "--quiet", "--allow-empty", "--message", tag)
            commit = self.git("-C", client, "rev-parse", "HEAD").out.strip()
            try:
                ran = self.git("-C", client, "push", "--quiet", url, f"HEAD:{tag}", ok=False)
            except subprocess.TimeoutExpired:
                self.failed[step].append(
                    f"{time.strftime('%X')} {tag}: no answer within {PUSH_S:g} s"
                )
                continue
            self.slowest_s[step] = max(self.slowest_s[step], ran.seconds)
            if ran.code:
                self.failed[step].append(
                    f"{time.strftime('%X')} {tag}, after {ran.seconds:.1f} s: "
                    f"{' '.join(ran.err.split())}"
                )
            else:
                self.acknowledged[step].append(f"{tag} {commit}")
