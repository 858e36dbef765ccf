"""Nodes with the chart's settings for a mesh, each with a sidecar, behind a gateway.

    client --- gateway === sidecar --- node --- the same sidecar === another sidecar --- its node

``===`` is mutual TLS. The parts differ by their loopback addresses, in which N and M are pods:

    127.1.0.N        the pod's address, where its sidecar takes inbound connections
    127.2.0.N        the node
    127.(100+N).0.M  where the sidecar takes the node's connections to 127.1.0.M (``redirect.c``)
    127.3.0.N        the gateway's address for one pod; ``ANY`` stands for all ready pods
    127.4.0.N        the sidecar's statistics
"""

import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from broker.topology import VHOST, definitions
from node.cli.client.rest import NodeSilent, request
from node.cli.deploy.local.home import METRICS_ABOVE, SSH_ABOVE
from node.cli.deploy.local.rabbitmq import PrivateRabbitmq
from tests.longruns.mesh import istio
from tests.longruns.mesh.envoy import Envoy
from tests.support.cluster.harness import free_port_range, run
from tests.support.cluster.traffic import Route
from tests.support.cluster.wall_clock import compiler
from tests.support.values.certificates import certify
from tests.support.waiting import wait

PODS = (1, 2, 3, 4)
"""With three copies, one node must forward the requests for a repository."""
BROKER = 99
ANY = 100
COMMAND = (sys.executable, "-m", "node")


class Mesh:
    def __init__(self, folder, stack, *, broker, http2):
        """``stack`` is an ``ExitStack``, which ends all processes."""
        self.folder = folder
        self.http2 = http2
        self.port = free_port_range(1)
        self.ssh_port = self.port + SSH_ABOVE
        self.identity = certify(folder)
        self.library = folder / "redirect.so"
        source = Path(__file__).with_name("redirect.c")
        subprocess.run([compiler(), "-shared", "-fPIC", "-o", self.library, source], check=True)
        self.broker_port = self._start_broker(stack) if broker else None

        urls = [f"--url=https://127.1.0.{number}:{self.port}" for number in PODS]
        run([*COMMAND, "init", *urls], _environment(), folder)
        self.pods = {number: Pod(self, number) for number in PODS}
        self.publish([])
        self.gateway = self._gateway()
        stack.callback(self.gateway.kill)
        self.gateway.start()
        for pod in self.pods.values():
            stack.callback(pod.kill)
            pod.sidecar.start()
            pod.start_node()
        for pod in self.pods.values():
            pod.wait_ready()
        self.publish(PODS)

    def route(self, number=ANY):
        """Returns the route through the gateway to one pod, or to any ready pod."""
        return Route(
            "any pod" if number == ANY else f"pod {number}",
            f"http://127.3.0.{ANY}:{self.port}",
            f"ssh://git@127.3.0.{number}:{self.ssh_port}",
            f"x-pod: {number}",
        )

    def publish(self, numbers):
        """Tells the gateway which pods are ready, as the control plane would."""
        kind = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
        for name, port in (("http", self.port), ("ssh", self.ssh_port)):
            listed = istio.endpoints(name, [(f"127.1.0.{number}", port) for number in numbers])
            draft = self.folder / "draft.json"
            draft.write_text(json.dumps({"resources": [{"@type": kind, **listed}]}))
            draft.rename(self.folder / f"{name}.json")

    def _gateway(self):
        routes = []
        listeners = [istio.listener((f"127.3.0.{ANY}", self.ssh_port), istio.tcp_filter("ssh"))]
        clusters = [
            istio.cluster("http", self.folder / "http.json", self.identity, http2=self.http2),
            istio.cluster("ssh", self.folder / "ssh.json", self.identity),
        ]
        for number in PODS:
            http = f"http-{number}"
            ssh = f"ssh-{number}"
            pod = f"127.1.0.{number}"
            routes.append(istio.route(http, istio.OUTBOUND_RETRIES, [("x-pod", str(number))]))
            at = (f"127.3.0.{number}", self.ssh_port)
            listeners.append(istio.listener(at, istio.tcp_filter(ssh)))
            clusters.append(istio.cluster(http, (pod, self.port), self.identity, http2=self.http2))
            clusters.append(istio.cluster(ssh, (pod, self.ssh_port), self.identity))
        routes.append(istio.route("http", istio.OUTBOUND_RETRIES))
        web = istio.http_filter("gateway", routes, gateway=True)
        listeners.append(istio.listener((f"127.3.0.{ANY}", self.port), web))
        admin = (f"127.4.0.{ANY}", self.port)
        return Envoy(self.folder / "gateway.json", admin, listeners, clusters)

    def _start_broker(self, stack):
        members = [f"node-{number}" for number in PODS]
        server = PrivateRabbitmq(self.folder / "broker")
        stack.callback(server.kill)
        return server.start(definitions(members, dict.fromkeys(members, "secret"), 0)).amqp_port


class Pod:
    def __init__(self, mesh, number):
        self.number = number
        self.node = None
        self._mesh = mesh
        self._host = f"127.2.0.{number}"
        self._home = mesh.folder / f"127.1.0.{number}"
        self._network = 100 + number
        self._environment = _environment(
            LD_PRELOAD=str(mesh.library), SIDECAR_NETWORK=str(self._network)
        )
        self.log = mesh.folder / f"node-{number}.log"
        self.sidecar = self._sidecar()
        self._configure()

    def start_node(self, **environment):
        with self.log.open("a") as log:
            self.node = subprocess.Popen(
                [*COMMAND, "serve", "--config", self._home / "node.toml"],
                env=self._environment | environment,
                stdout=log,
                stderr=log,
            )

    def probe(self, path):
        """Returns the status of one of the kubelet's probes, or ``None`` if there is no answer."""
        with suppress(NodeSilent):
            url = f"http://{self._host}:{self._mesh.port + METRICS_ABOVE}"
            return request(url, "GET", path, timeout_s=2).status
        return None

    def wait_ready(self):
        wait(lambda: self.probe("/readyz") == 200, what=f"pod {self.number} is ready", pause_s=0.2)

    def gitquorum(self, *arguments, ok=True):
        """Runs the command inside the pod."""
        command = [*COMMAND, "-C", str(self._home), *arguments]
        return run(command, self._environment, self._home, ok=ok)

    def kill(self):
        self.sidecar.kill()
        if self.node:
            self.node.kill()
            self.node.wait()

    def _configure(self):
        """Changes what ``init`` wrote into what the chart writes for a mesh."""
        mesh = self._mesh
        settings = {
            "host": self._host,
            "ssh_port": mesh.ssh_port,
            "metrics_host": self._host,
            "metrics_port": mesh.port + METRICS_ABOVE,
            "public_url": mesh.route().http,
            "plaintext": True,
        }
        if mesh.broker_port:
            settings["transport"] = "amqp"
            settings["amqp_url"] = (
                f"amqp://node-{self.number}:secret@127.1.0.{BROKER}:{mesh.port}/{VHOST}"
            )
        path = self._home / "node.toml"
        kept = re.sub(r"(?m)^(host|tls_\w+|mutual_tls) = .*\n", "", path.read_text())
        lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items())
        path.write_text(lines + kept.replace("https://", "http://"))

    def _sidecar(self):
        mesh = self._mesh
        own = f"127.1.0.{self.number}"
        inbound = istio.http_filter("inbound", [istio.route("node", istio.INBOUND_RETRIES)])
        listeners = [
            istio.listener((own, mesh.port), inbound, mesh.identity),
            istio.listener((own, mesh.ssh_port), istio.tcp_filter("ssh"), mesh.identity),
        ]
        clusters = [
            istio.cluster("node", (self._host, mesh.port)),
            istio.cluster("ssh", (self._host, mesh.ssh_port)),
        ]
        for number in PODS:
            name = f"pod-{number}"
            outbound = istio.http_filter("outbound", [istio.route(name, istio.OUTBOUND_RETRIES)])
            at = (f"127.{self._network}.0.{number}", mesh.port)
            listeners.append(istio.listener(at, outbound))
            to = (f"127.1.0.{number}", mesh.port)
            clusters.append(istio.cluster(name, to, mesh.identity, http2=mesh.http2))
        if mesh.broker_port:
            at = (f"127.{self._network}.0.{BROKER}", mesh.port)
            listeners.append(istio.listener(at, istio.tcp_filter("broker")))
            clusters.append(istio.cluster("broker", ("127.0.0.1", mesh.broker_port)))
        admin = (f"127.4.0.{self.number}", mesh.port)
        return Envoy(mesh.folder / f"sidecar-{self.number}.json", admin, listeners, clusters)


def _environment(**more):
    return {"PATH": os.environ["PATH"], "HOME": "/nonexistent", "LANG": "C.UTF-8", **more}
