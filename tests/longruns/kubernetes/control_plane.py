"""A real Kubernetes control plane on loopback: etcd, the API server and the controllers. No pod
runs, as there is no kubelet.

Needs ``etcd``, ``kube-apiserver``, ``kube-controller-manager`` and ``kubectl`` on PATH.
"""

import json
import os
import secrets
import ssl
import subprocess
from contextlib import closing, suppress
from http.client import HTTPSConnection

from node.cli.deploy import authority
from tests.support.cluster.harness import free_port_range, run, tail
from tests.support.waiting import wait

CONTROLLERS = "statefulset,disruption,serviceaccount,garbagecollector,deployment,replicaset"


class ControlPlane:
    def __init__(self, stack, folder):
        """Starts the processes. They end when ``stack`` closes."""
        self.stack = stack
        self.folder = folder
        self._processes = {}
        self.port = free_port_range(3)
        self._token = secrets.token_hex()
        authority.create(folder)
        authority.issue(folder, ["127.0.0.1"])
        (folder / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        server = {
            "server": f"https://127.0.0.1:{self.port}",
            "certificate-authority": str(folder / "ca.pem"),
        }
        config = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [
                {"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "dev"}}
            ],
            "current-context": "test",
        }
        (folder / "kubeconfig").write_text(json.dumps(config))
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "KUBECONFIG": str(folder / "kubeconfig"),
        }
        clients, peers = (f"http://127.0.0.1:{self.port + number}" for number in (1, 2))
        self.start(
            "etcd",
            (
                f"etcd --unsafe-no-fsync --listen-client-urls={clients} "
                f"--advertise-client-urls={clients} --listen-peer-urls={peers} "
                f"--initial-advertise-peer-urls={peers} --initial-cluster=default={peers}"
            ).split(),
        )
        self.start(
            "apiserver",
            (
                f"kube-apiserver --etcd-servers={clients} --bind-address=127.0.0.1 "
                f"--secure-port={self.port} --advertise-address=127.0.0.1 "
                "--endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24 "
                "--tls-cert-file=cert.pem --tls-private-key-file=tls.pem "
                "--token-auth-file=tokens.csv --authorization-mode=RBAC "
                "--service-account-issuer=test --service-account-key-file=ca.pem "
                "--service-account-signing-key-file=ca.key"
            ).split(),
        )
        wait(self._ready, 180, "the API server is ready", 0.5)
        self.start(
            "controllers",
            "kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 "
            f"--controllers={CONTROLLERS}".split(),
        )
        self.run("kubectl", "create", "namespace", "dev")

    def start(self, name, command, **environment):
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=self.environment | environment, stdout=log, stderr=log
            )
        self.stack.callback(process.wait, 60)
        self.stack.callback(process.kill)
        self._processes[name] = process
        return process

    def run(self, *command, ok=True):
        return run(list(map(str, command)), self.environment, self.folder, 180, ok)

    def call(self, method, path, body=None):
        """Returns the answer, or None if the object is absent.
        The body of a PATCH is a merge patch."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        tls = ssl.create_default_context(cafile=self.folder / "ca.pem")
        with closing(
            HTTPSConnection("127.0.0.1", self.port, timeout=30, context=tls)
        ) as connection:
            headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            content = response.read()
        if response.status == 404:
            return None
        if response.status >= 300:
            raise OSError(f"{method} {path}: {content}")
        return json.loads(content) if content.startswith(b"{") else content

    def _ready(self):
        for name, process in self._processes.items():
            assert process.poll() is None, tail(self.folder / f"{name}.log", 10)
        with suppress(OSError):
            return self.call("GET", "/readyz")
        return False
