"""The chart's updater does not begin a rolling upgrade that cannot work."""

import runpy
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from node.protocol.levels import LOWEST

UPDATER = Path(__file__).parents[3] / "chart/files/updater.py"


class Metrics(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'gitquorum_level{stage="supported"} 8\n')
        self.wfile.write(b'gitquorum_level{stage="active"} %d\n' % self.server.level)

    def log_message(self, *_):
        pass


@pytest.fixture
def metrics():
    with HTTPServer(("127.0.0.1", 0), Metrics) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    ("level", "image", "evicted"),
    [(LOWEST - 1, "old", False), (LOWEST - 1, "new", True), (LOWEST, "old", True)],
)
def test_a_pod_below_the_lowest_level_keeps_its_image(
    level, image, evicted, metrics, tmp_path, monkeypatch
):
    metrics.level = level
    monkeypatch.setenv("CONVERSION", "the steps")
    (tmp_path / "namespace").write_text("dev")
    kind = runpy.run_path(str(UPDATER))["Updater"]
    assert kind.step.__globals__["LEVEL_MIN"] == LOWEST
    kind.step.__globals__.update(
        ACCOUNT=tmp_path, DONE=tmp_path / "done", METRICS_PORT=metrics.server_port
    )
    group = {
        "metadata": {"annotations": {"checksum/values": "sum"}, "generation": 2},
        "spec": {"replicas": 1, "template": {"spec": {"containers": [{"image": "new"}]}}},
        "status": {"observedGeneration": 2, "updateRevision": "second"},
    }
    pod = {
        "metadata": {"name": "git-0", "uid": "1", "labels": {"controller-revision-hash": "first"}},
        "spec": {"containers": [{"name": "gitquorum", "image": image}]},
        "status": {"podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
    }
    methods = []

    def call(method, path, body=None):
        methods.append(method)
        return group if "statefulsets" in path else {"items": [pod]}

    updater = kind("git", "sum", "keys-1")
    updater._call = call
    line = updater.step()
    assert "PATCH" in methods
    assert ("POST" in methods) is evicted
    assert line == ("restarting git-0" if evicted else "no pod is restarted. the steps")
