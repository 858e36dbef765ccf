"""Checks the Helm chart without Kubernetes: schemas, and real nodes from the configuration that it renders.

Needs ``helm`` and ``kubernetes-validate`` (PyPI) on PATH.

    .venv/bin/python -m tests.cluster.chart
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import yaml

from node.command.local import authority
from tests.cluster.harness import wait
from tests.kit.command_cluster import base_port

CHART = Path(__file__).parents[2] / "chart"
GITQUORUM = (sys.executable, "-P", "-m", "node")


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=300, **options).stdout


class Release:
    """Pod n listens on 127.0.0.1n."""

    def __init__(self, stack, *settings):
        self.stack, self.port = stack, base_port()
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.options = [CHART, "-n", "dev", "-f", self.folder / "git-helm/values.json", *(f"--set={s}" for s in settings)]

    def render(self, pods):
        run(*GITQUORUM, "init", "--helm", "dev/git", "--nodes", str(pods), cwd=self.folder)
        authority.issue(self.folder / "git-helm/keys", [f"127.0.0.1{pod}" for pod in range(pods)])
        run("helm", "lint", "--strict", *self.options)
        documents = list(yaml.safe_load_all(run("helm", "template", "git", *self.options)))
        (self.folder / "all.yaml").write_text(yaml.safe_dump_all(d for d in documents if "istio" not in d["apiVersion"]))
        sys.stdout.write(run("kubernetes-validate", "--strict", self.folder / "all.yaml"))
        self.kinds = {document["kind"]: document for document in documents}
        self.template = self.kinds["StatefulSet"]["spec"]["template"]

    def local(self, text, pod):
        root = self.folder / f"git-{pod}"
        text = re.sub(r"git-(\d)\.git-nodes\.dev\.svc", r"127.0.0.1\1", text).replace("0.0.0.0", f"127.0.0.1{pod}")
        ports = ("3001", "3021", "3101")
        text = re.sub(rf"\b({'|'.join(ports)})\b", lambda found: str(self.port + ports.index(found[0])), text)
        text = re.sub(r"/etc/gitquorum|/mnt/config|/data(?=/node)", str(root), text)
        return text.replace("/mnt/keys", str(self.folder / "git-helm/keys"))

    def start(self, pod):
        root = self.folder / f"git-{pod}"
        root.mkdir()
        (root / f"{root.name}.toml").write_text(self.local(self.kinds["ConfigMap"]["data"][f"{root.name}.toml"], pod))
        script = self.template["spec"]["initContainers"][0]["command"]
        run(*(self.local(word, pod) for word in script), env={**os.environ, "POD": root.name})
        process = subprocess.Popen([*GITQUORUM, "serve", "--config", root / "node.toml", "--log", root / "log"])
        self.stack.callback(process.wait, 60)
        self.stack.callback(process.terminate)

    def probe(self, pod, kind):
        container = self.template["spec"]["containers"][0]
        request = container[f"{kind}Probe"]["httpGet"]
        (port,) = (each["containerPort"] for each in container["ports"] if each["name"] == request["port"])
        url = self.local(f"http://0.0.0.0:{port}{request['path']}", pod)

        def passes():
            with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=5):
                return True
            return False

        wait(passes, 120, f"the {kind} probe of pod {pod} passes")

    def execute(self, pod, *words):
        return run(*GITQUORUM, "-C", self.folder / f"git-{pod}", *words)


def grow(release):
    release.render(3)
    for pod in range(3):
        release.start(pod)
    for pod in range(3):
        for kind in ("startup", "liveness", "readiness"):
            release.probe(pod, kind)
    release.execute(0, "selfcheck")
    before = release.template
    release.render(4)
    assert release.template == before, "growing restarts no pod"
    release.start(3)
    release.probe(3, "startup")
    notes = run("helm", "install", "--dry-run=client", "git", *release.options)
    release.execute(0, *release.local(re.search(r"node add git-3 .*", notes)[0], 0).split())
    release.probe(3, "readiness")
    release.execute(3, "selfcheck")
    assert len(json.loads(release.execute(3, "node", "list", "--json"))["nodes"]) == 4


if __name__ == "__main__":
    for mesh in ("none", "istio"):
        with ExitStack() as stack:
            grow(Release(stack, f"mesh={mesh}"))
    with ExitStack() as stack:
        Release(stack, "mesh=linkerd", "rabbitmq.existingSecret=broker", "persistence.storageClass=fast").render(3)
    sys.stdout.write("the chart passes\n")
