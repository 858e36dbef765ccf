"""Traces reach a real OTLP collector, and logs reach a real OpenSearch through a real shipper.

The programs are large, so each test installs its own into a temporary folder. The package managers
cache the downloads.
"""

import gzip
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from node.cli.client.rest import NodeSilent, request
from node.cli.deploy.local.sockets import connects, free_ports
from node.runtime.telemetry.spans import trace_id
from tests.support.cluster.harness import NODES, Cluster, Work, run
from tests.support.fakes.otlp import attributes
from tests.support.values.ssh import need
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.long]

ROTEL = "rotel==0.0.1a15"
"""A collector in Rust, which its makers publish on PyPI."""
ROTEL_PYTHON = "3.13"
"""Rotel embeds Python, and has no build for a later version."""
RSYSLOG = ("rsyslog", "rsyslog-elasticsearch", "libestr0", "libfastjson4", "liblognorm5")
INSTALL_S = 300
CLIENTS_TRACE = "0af7651916cd43dd8448eb211c80319c"

SHIPPER = """
global(workDirectory="{folder}" maxMessageSize="256k")
module(load="imfile")
module(load="omelasticsearch")
template(name="line" type="string" string="%msg%")
input(type="imfile" file="{folder}/lines" tag="gitquorum")
if $syslogtag == "gitquorum" then action(type="omelasticsearch" server="127.0.0.1" \
serverport="{port}" searchIndex="gitquorum"
  searchType="" template="line" bulkmode="on" errorFile="{folder}/refused" \
action.resumeRetryCount="-1")
"""


def test_a_real_collector_understands_the_traces_of_pushes(tmp_path: Path) -> None:
    """Rotel parses the nodes' JSON, and passes on what it has understood as protobuf."""
    conda = installed(tmp_path, f"python={ROTEL_PYTHON}", "pip")
    pip = [conda / "bin/pip", "install", "--quiet", "--no-deps", "--target", "rotel", ROTEL]
    run(pip, os.environ, tmp_path, INSTALL_S)
    http, grpc = free_ports(2)
    tracing = {"OTLP_URL": f"http://127.0.0.1:{http}/v1/traces", "TRACE_SHARE": "1"}
    with span_sink() as (sink, spans):
        agent = [
            tmp_path / "rotel/rotel/rotel-agent",
            "start",
            "--exporter=otlp",
            "--otlp-exporter-protocol=http",
        ]
        agent += [f"--otlp-exporter-endpoint={sink}", f"--otlp-http-endpoint=127.0.0.1:{http}"]
        agent += [f"--otlp-grpc-endpoint=127.0.0.1:{grpc}"]
        with (
            serving(agent, tmp_path, http, LD_LIBRARY_PATH=str(conda / "lib")),
            own(tmp_path, tracing) as cluster,
        ):
            linked, degraded, doubtful = three_pushes(cluster, tmp_path)

            def trace(txn: str) -> dict:
                found = wait(
                    lambda: [each for each in spans if each.trace_id.hex() == trace_id(txn)],
                    60,
                    f"spans of {txn}",
                )
                return {span.name: span for span in found}

            first, second, third = map(trace, (linked, degraded, doubtful))
            assert "traces not taken" not in cluster.log(1)
    root = first["update"]
    assert attributes(root)["gitquorum.transaction"] == linked
    assert attributes(root)["gitquorum.version"] == 2
    assert [link.trace_id.hex() for link in root.links] == [CLIENTS_TRACE]
    assert 0 < root.start_time_unix_nano < root.end_time_unix_nano
    assert first["prepare"].parent_span_id == root.span_id
    assert first["vote of node-1"].parent_span_id == first["prepare"].span_id
    assert second["update"].status.code == 0
    assert second["vote of node-3"].status.code == 2
    assert third["update"].status.code == 2
    assert "quorum not reach" in third["update"].status.message


def test_opensearch_indexes_every_log_line_without_a_mapping(tmp_path: Path) -> None:
    """OpenSearch gives a field the type of its first value, and refuses a later line that does not
    fit."""
    need("micromamba", "apt-get")
    with own(tmp_path, {"LOG_LEVEL": "debug"}) as cluster:
        *_, doubtful = three_pushes(cluster, tmp_path)
    lines = [line for node in NODES for line in cluster.log(node).splitlines()]
    (tmp_path / "lines").write_text("".join(f"{line}\n" for line in lines))
    with opensearch() as port, rsyslog(tmp_path, port):

        def ask(path: str, method: str = "GET") -> dict:
            return request(
                f"http://127.0.0.1:{port}", method, f"/gitquorum/{path}", timeout_s=60
            ).body

        def has_all() -> bool:
            refused = tmp_path / "refused"
            assert not (refused.exists() and refused.stat().st_size), refused.read_text()[-2000:]
            ask("_refresh", "POST")
            return ask("_count").get("count") == len(lines)

        wait(has_all, 120, f"{len(lines)} lines are indexed", 1)
        types = {
            name: field.get("type")
            for name, field in ask("_mapping")["gitquorum"]["mappings"]["properties"].items()
        }
        found = ask(f"_count?q=transaction.keyword:%22{doubtful}%22")["count"]
    assert types["timestamp"] == "date"
    assert types["event"] == "text"
    assert types["status"] == "long"
    assert found == sum(json.loads(line).get("transaction") == doubtful for line in lines) > 0


def three_pushes(cluster: Cluster, folder: Path) -> list[str]:
    """Pushes with a ``traceparent``, with one node down, and while the quorum is lost.
    Returns the transactions."""
    url = cluster.url(1, cluster.create())
    work = Work.init(folder / "work")
    work.commit()
    linked = work.git(
        "-c",
        f"http.extraHeader=traceparent: 00-{CLIENTS_TRACE}-b7ad6b7169203331-01",
        "push",
        url,
        "main",
    )
    cluster.kill(3)
    work.commit()
    degraded = work.git("push", url, "main")
    work.commit()
    work.hook("pre-push", cluster.will_be_killed(2))
    assert "quorum not reach" in work.git("push", url, "main", ok=False).err

    def logged() -> list[str]:
        lines = (json.loads(line) for line in cluster.log(1).splitlines() if line.endswith("}"))
        return [
            line["transaction"]
            for line in lines
            if line.get("route") == "push" and line.get("told") == "unknown"
        ]

    return [
        linked.transaction,
        degraded.transaction,
        *wait(logged, 30, "the failed push is logged"),
    ]


@contextmanager
def own(folder: Path, settings: dict[str, str]) -> Iterator[Cluster]:
    cluster = Cluster(
        folder / "cluster",
        "direct",
        settings={f"GITQUORUM_{name}": value for name, value in settings.items()},
    )
    try:
        cluster.up()
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.close()


def installed(folder: Path, *packages: str) -> Path:
    """Installs packages of conda-forge, and returns their prefix."""
    need("micromamba")
    prefix = folder / "conda"
    create = ["micromamba", "create", "--quiet", "--yes", "--channel", "conda-forge"]
    run([*create, "--prefix", prefix, *packages], os.environ, folder, INSTALL_S)
    return prefix


@contextmanager
def serving(
    command: list, folder: Path, port: int = 0, user: str | None = None, **env: str
) -> Iterator[None]:
    """Runs a server, and waits until it listens on ``port``."""
    log = folder / f"{Path(command[0]).name}.log"
    env = {"PATH": os.environ["PATH"], **env}
    with (
        log.open("wb") as out,
        subprocess.Popen(command, cwd=folder, env=env, stdout=out, stderr=out, user=user) as server,
    ):
        try:
            wait(
                lambda: not port or connects("127.0.0.1", port) or server.poll() is not None,
                240,
                f"{log.stem} listens",
                0.5,
            )
            assert server.poll() is None, log.read_text()[-3000:]
            yield
        finally:
            server.kill()


@contextmanager
def span_sink() -> Iterator[tuple[str, list]]:
    """Receives OTLP/HTTP in protobuf. Yields its URL and the list of the spans so far."""
    spans: list = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            export = ExportTraceServiceRequest.FromString(
                gzip.decompress(body) if self.headers["Content-Encoding"] else body
            )
            spans.extend(
                [
                    span
                    for group in export.resource_spans
                    for scope in group.scope_spans
                    for span in scope.spans
                ]
            )
            self.send_response_only(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", spans
        finally:
            server.shutdown()


@contextmanager
def opensearch() -> Iterator[int]:
    """Installs and runs OpenSearch, and yields its port.
    It refuses to run as root, so its folder is open to other users."""
    user = "nobody" if os.geteuid() == 0 else None
    port, transport = free_ports(2)
    with tempfile.TemporaryDirectory(prefix="opensearch-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        home = installed(folder, "opensearch") / "libexec/opensearch"
        state = folder / "state"
        for lacking in ("plugins", "extensions"):
            (home / lacking).mkdir(exist_ok=True)
        options = shutil.copytree(home / "config", state / "config") / "jvm.options"
        options.write_text(options.read_text().replace("logs/", f"{state}/"))
        for path in (state, *state.rglob("*")) if user else ():
            shutil.chown(path, user)
        settings = {
            "discovery.type": "single-node",
            "network.host": "127.0.0.1",
            "http.port": port,
            "transport.port": transport,
            "path.data": state / "data",
            "path.logs": state / "logs",
            "cluster.routing.allocation.disk.threshold_enabled": "false",
        }
        env = {
            "OPENSEARCH_JAVA_HOME": f"{folder}/conda/lib/jvm",
            "OPENSEARCH_JAVA_OPTS": "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1",
            "OPENSEARCH_PATH_CONF": f"{state}/config",
            "OPENSEARCH_TMPDIR": str(state),
        }

        def is_ready() -> bool:
            with suppress(NodeSilent):
                return request(
                    f"http://127.0.0.1:{port}", "GET", "/_cluster/health?wait_for_status=yellow"
                ).ok
            return False

        with serving(
            [home / "bin/opensearch", *(f"-E{key}={value}" for key, value in settings.items())],
            state,
            port,
            user,
            **env,
        ):
            wait(is_ready, 120, "OpenSearch is ready", 0.5)
            yield port


@contextmanager
def rsyslog(folder: Path, port: int) -> Iterator[None]:
    """Ships the file ``lines``.
    Debian's packages are only unpacked, so that they do not become the machine's syslog."""
    run(["apt-get", "download", "-qq", *RSYSLOG], os.environ, folder, INSTALL_S)
    for package in folder.glob("*.deb"):
        run(["dpkg", "--extract", package.name, "root"], os.environ, folder)
    (libraries,) = folder.glob("root/usr/lib/*-linux-gnu")
    (folder / "rsyslog.conf").write_text(SHIPPER.format(folder=folder, port=port))
    command = [
        folder / "root/usr/sbin/rsyslogd",
        "-n",
        "-iNONE",
        "-M",
        libraries / "rsyslog",
        "-f",
        folder / "rsyslog.conf",
    ]
    with serving(command, folder, LD_LIBRARY_PATH=str(libraries)):
        yield
