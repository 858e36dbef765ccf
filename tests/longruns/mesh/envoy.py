"""One Envoy process, and its statistics."""

import json
import re
import subprocess
from urllib.request import ProxyHandler, build_opener

from node.cli.deploy.local.sockets import connects
from tests import ROOT
from tests.longruns.mesh import istio
from tests.support.waiting import wait

PROGRAM = ROOT / ".venv/envoy/envoy/_bin/envoy"


class Envoy:
    def __init__(self, path, admin, listeners, clusters):
        """``path`` is where the configuration is written, and ``admin`` is an address."""
        self._path = path
        self._admin = admin
        self._process = None
        configuration = {
            "node": {"id": path.stem, "cluster": "mesh"},
            "admin": {"address": istio.address(admin)},
            "static_resources": {"listeners": listeners, "clusters": clusters},
        }
        path.write_text(json.dumps(configuration))

    def start(self):
        options = ("--concurrency", "2", "--disable-hot-restart", "--log-level", "warn")
        with self._path.with_suffix(".log").open("a") as log:
            self._process = subprocess.Popen(
                [PROGRAM, "--config-path", self._path, *options, *istio.DRAIN_OPTIONS],
                stdout=log,
                stderr=log,
            )
        wait(self._is_live, what=f"the proxy of {self._path} starts")

    def drain(self):
        self._ask(istio.DRAIN_PATH, b"")

    def kill(self):
        if self._process:
            self._process.kill()
            self._process.wait()

    def count(self, pattern):
        """Sums the statistics whose whole names match. They begin at zero with each start."""
        lines = (line.partition(": ") for line in self._ask("/stats?usedonly").splitlines())
        return sum(int(value) for name, _, value in lines if re.fullmatch(pattern, name))

    def _is_live(self):
        assert self._process.poll() is None, self._path.with_suffix(".log").read_text()[-2000:]
        return connects(*self._admin) and self.count(r"listener_manager\.workers_started")

    def _ask(self, path, body=None):
        host, port = self._admin
        direct = build_opener(ProxyHandler({}))
        with direct.open(f"http://{host}:{port}{path}", body, timeout=30) as response:
            return response.read().decode()
