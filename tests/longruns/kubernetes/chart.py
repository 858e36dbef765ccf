"""Checks the Helm chart without Kubernetes: validates its schemas, and runs what ``pods.py`` leaves
out on real nodes.

Those are the configuration for a mesh, the removal of a founder, and the loss of all volumes.

Needs ``helm`` and ``kubernetes-validate`` (PyPI) on PATH. ``make test-chart`` installs them, and
runs this script.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import yaml

from node.cli.deploy import authority
from tests.support.fakes.command_cluster import base_port
from tests.support.waiting import wait

CHART = Path(__file__).parents[3] / "chart"
GITQUORUM = (sys.executable, "-P", "-m", "node")
AS_A_USER = ("setpriv", "--bounding-set", "-dac_override") if os.geteuid() == 0 else ()


def run(*command, **options):
    return subprocess.run(
        command, check=True, stdout=subprocess.PIPE, text=True, timeout=300, **options
    ).stdout


class Release:
    """Simulates the pods of a release. Pod n listens on 127.0.0.1n."""

    def __init__(self, stack, *settings):
        self.stack = stack
        self.port = base_port()
        self.processes = {}
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.options = [
            CHART,
            "-n",
            "dev",
            "-f",
            self.folder / "git-helm/values.json",
            *(f"--set={s}" for s in settings),
        ]

    def render(self, pods, *words):
        run(*GITQUORUM, "init", "--helm", "dev/git", "--nodes", str(pods), *words, cwd=self.folder)
        authority.issue(self.folder / "git-helm/keys", [f"127.0.0.1{pod}" for pod in range(pods)])
        run("helm", "lint", "--strict", *self.options)
        documents = list(yaml.safe_load_all(run("helm", "template", "git", *self.options)))
        (self.folder / "all.yaml").write_text(
            yaml.safe_dump_all(d for d in documents if "istio" not in d["apiVersion"])
        )
        sys.stdout.write(run("kubernetes-validate", "--strict", self.folder / "all.yaml"))
        self.kinds = {each["kind"]: each for each in documents if each["metadata"]["name"] == "git"}
        self.template = self.kinds["StatefulSet"]["spec"]["template"]

    def local(self, text, pod):
        root = self.folder / f"git-{pod}"
        text = text.replace('metrics_host = ""', 'metrics_host = "0.0.0.0"')
        text = re.sub(r"git-(\d)\.git-nodes\.dev\.svc", r"127.0.0.1\1", text).replace(
            "0.0.0.0", f"127.0.0.1{pod}"
        )
        ports = ("3001", "3021", "3101")
        text = re.sub(
            rf"\b({'|'.join(ports)})\b", lambda found: str(self.port + ports.index(found[0])), text
        )
        text = re.sub(r"/etc/gitquorum|/mnt/config|/data(?=/node)", str(root), text)
        text = text.replace("/mnt/founded", str(self.folder / "founded"))
        return text.replace("/mnt/keys", str(self.folder / "git-helm/keys"))

    def start(self, pod):
        root = self.folder / f"git-{pod}"
        root.mkdir(exist_ok=True)
        root.chmod(0o700)
        (root / f"{root.name}.toml").write_text(
            self.local(self.kinds["ConfigMap"]["data"][f"{root.name}.toml"], pod)
        )
        script = self.template["spec"]["initContainers"][0]["command"]
        run(*(self.local(word, pod) for word in script), env={**os.environ, "POD": root.name})
        # As in a pod, the node can record its cluster nowhere outside its volume.
        (root / "node").mkdir(mode=0o700, exist_ok=True)
        root.chmod(0o500)
        process = subprocess.Popen(
            [
                *AS_A_USER,
                *GITQUORUM,
                "serve",
                "--config",
                root / "node.toml",
                "--log",
                f"{root}.log",
            ],
            env={**os.environ, "XDG_STATE_HOME": "/state"},
        )
        self.stack.callback(process.wait, 60)
        self.stack.callback(process.terminate)
        self.processes[pod] = process

    def stop(self, pod):
        self.processes[pod].terminate()
        self.processes[pod].wait(60)
        (self.folder / f"git-{pod}").chmod(0o700)

    def add(self, pod, node):
        """Starts the pod, and runs the ``node add`` command that the chart's notes show for its
        node."""
        self.start(pod)
        self.probe(pod, "startup")
        notes = run("helm", "install", "--dry-run=client", "git", *self.options)
        self.execute(0, *self.local(re.search(f"node add {node} .*", notes)[0], 0).split())
        self.probe(pod, "readiness")
        self.execute(0, "node", "list", "--watch")
        self.execute(pod, "selfcheck")

    def nodes(self, pod):
        return [
            each["node_id"]
            for each in json.loads(self.execute(pod, "node", "list", "--json"))["nodes"]
        ]

    def settings(self, *options):
        """Returns the first pod's settings, or Helm's error message."""
        command = [
            "helm",
            "template",
            "git",
            *self.options,
            "-s",
            "templates/configmap.yaml",
            *options,
        ]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return (
            done.stderr
            if done.returncode
            else tomllib.loads(yaml.safe_load(done.stdout)["data"]["git-0.toml"])
        )

    def probe(self, pod, kind):
        container = self.template["spec"]["containers"][0]
        request = container[f"{kind}Probe"]["httpGet"]
        (port,) = (
            each["containerPort"] for each in container["ports"] if each["name"] == request["port"]
        )
        url = self.local(f"http://0.0.0.0:{port}{request['path']}", pod)

        def passes():
            with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=5):
                return True
            return False

        wait(passes, 120, f"the {kind} probe of pod {pod} passes")

    def execute(self, pod, *words):
        return run(*GITQUORUM, "-C", self.folder / f"git-{pod}", *words)


def install(release, pods):
    release.render(pods)
    for pod in range(pods):
        release.start(pod)
    for pod in range(pods):
        for kind in ("startup", "liveness", "readiness"):
            release.probe(pod, kind)
    release.execute(0, "selfcheck")


def lose_all_volumes(release):
    """Once the cluster is recorded as founded, empty pods found another only after a reset."""
    script = release.template["spec"]["initContainers"][0]["command"][-1]
    entry = Path(release.local(re.search(r"/mnt/founded/\S+", script)[0], 0))
    entry.parent.mkdir()
    entry.write_text("true")
    pods = list(release.processes)
    for pod in pods:
        release.stop(pod)
        shutil.rmtree(release.folder / f"git-{pod}")
    for pod in pods:
        release.start(pod)

    def is_reported():
        doctor = [*GITQUORUM, "-C", release.folder / "git-0", "doctor"]
        said = subprocess.run(doctor, capture_output=True, text=True, timeout=120, check=False)
        return "data directories of all nodes are empty" in said.stdout

    wait(is_reported, 120, "doctor finds the empty volumes", 1)
    for pod in pods:
        release.execute(pod, "node", "reset", f"git-{pod}", "--found", "--yes")
    for pod in pods:
        release.stop(pod)
        release.start(pod)
    for pod in pods:
        release.probe(pod, "readiness")
    release.execute(0, "selfcheck")


def shrink_and_grow(release):
    """Removes the last pod's node and adds a new one.
    The pod must refuse to start until its old volume is deleted."""
    before = release.template
    release.execute(0, "node", "drain", "git-3", "--watch")
    release.execute(0, "node", "remove", "git-3", "--yes")
    release.stop(3)
    release.render(4, "--removed", "git-3")
    assert release.template == before, "growing again restarts no pod"
    release.start(3)
    assert release.processes[3].wait(60) != 0
    release.stop(3)
    shutil.rmtree(release.folder / "git-3")
    release.add(3, "git-3-2")
    release.stop(0)
    release.start(0)
    release.probe(0, "readiness")
    assert release.nodes(0) == release.nodes(3) == ["git-0", "git-1", "git-2", "git-3-2"]
    release.execute(0, "verify")
    release.execute(3, "audit")


def check_values(release):
    release.render(3)
    pod = release.template["spec"]
    (mount,) = (each for each in pod["containers"][0]["volumeMounts"] if each["name"] == "bucket")
    assert {
        "name": "GITQUORUM_LFS_CREDENTIALS_FILE",
        "value": f"{mount['mountPath']}/credentials",
    } in pod["containers"][0]["env"]
    assert {"name": "bucket", "secret": {"secretName": "s3"}} in pod["volumes"]
    assert pod["securityContext"]["runAsUser"] == 10001
    assigned = run("helm", "template", "git", *release.options, "--set=platformAssignsUser=true")
    assert "runAsUser" not in assigned
    assert "fsGroup:" not in assigned
    own = ["git", "git.dev", "git.dev.svc", "git.dev.svc.cluster.local"]
    assert release.settings()["host_names"] == own
    assert (
        release.settings("--set=clusterDomain=example.net")["host_names"][-1]
        == "git.dev.svc.example.net"
    )
    assert release.settings("--set-literal=extraConfig=host_names = []")["host_names"] == own
    extra = release.settings(
        '--set-literal=extraConfig=trash_days = 30\n host_names=[\n  "a.example",  # one\n'
        '  "b.example"\n]'
    )
    assert extra["host_names"] == [*own, "a.example", "b.example"]
    assert extra["trash_days"] == 30
    assert extra["replicas"] == 3
    assert "extraConfig cannot set port" in release.settings("--set-literal=extraConfig=port = 80")
    assert "Set service.type=ClusterIP" in release.settings("--set=service.type=LoadBalancer")
    assert release.settings("--set=service.type=LoadBalancer", "--is-upgrade")["plaintext"]
    assert release.settings("--set=service.type=LoadBalancer,mesh=none")["mutual_tls"] == "strict"


if __name__ == "__main__":
    with ExitStack() as stack:
        secrets = "rabbitmq.existingSecret=broker", "bucketSecret=s3"
        check_values(Release(stack, "mesh=linkerd", *secrets, "persistence.storageClass=fast"))
    with ExitStack() as stack:
        Release(stack, "mesh=none").render(3)
    with ExitStack() as stack:
        release = Release(stack, "mesh=istio")
        install(release, 3)
        lose_all_volumes(release)
    with ExitStack() as stack:
        release = Release(stack, "mesh=istio", "updater.enabled=false")
        install(release, 4)
        shrink_and_grow(release)
    sys.stdout.write("the chart passes\n")
