"""The steps of docs/run/kubernetes.md. The commands come from the page, and from what those
commands print.

``pods.py`` runs this module in the network of its Kubernetes cluster, once for each scenario and
DNS cache time.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from node import __version__
from tests.longruns.kubernetes.pushers import Pushers
from tests.support.cluster import seaweedfs
from tests.support.cluster.harness import run
from tests.support.waiting import wait

ROOT = Path(__file__).parents[3]
IMAGE = "registry.example.org/gitquorum"
OLD_COMMIT = "face1754"
OLD_VERSION = "0.10.0"
HUB = "10.199.0.1"
"""This process's address in the network of ``cluster.sh``."""
STEP_S = 900.0
AFTER_S = 10.0
"""The clients go on for this long after each step, whose effects may come late."""

COREFILE = """.:53 {{
  rewrite name exact git.example.org git.dev.svc.cluster.local
  kubernetes cluster.local in-addr.arpa {{
    kubeconfig {kubeconfig} test
    pods insecure
    ttl {cache_s}
  }}
  cache {cache_s}
}}
"""
"""Like kubeadm's, whose time is 30 s. The page's public name leads to the Service."""

KEEP_LOGS = """while sleep 3; do
  for log in ~/node*/log/pods/dev_*/gitquorum/*.log; do pod=${log%/gitquorum/*}; \
ln "$log" "$0/${pod##*/}-${log##*/}"; done
done"""
"""The kubelet deletes a pod's log with the pod, so this script links the logs into the folder that
it is given."""


def blocks(heading, page="kubernetes"):
    """Returns the lines of each block of commands under a heading."""
    section = (
        (ROOT / f"docs/run/{page}.md").read_text().split(f"# {heading}\n")[1].split("\n## ")[0]
    )
    return [
        text.splitlines()
        for text in re.findall(r"^```(?:sh)?\n([a-z].*?)^```$", section, re.MULTILINE | re.DOTALL)
    ]


class Release:
    """An operator's terminal, in a folder with the chart."""

    def __init__(self, folder, log):
        self.folder = folder
        self._log = log
        (folder / "bin").mkdir()
        self.environment = {**os.environ, "PATH": f"{folder}/bin:{os.environ['PATH']}"}

    def check_out(self, source):
        (self.folder / "chart").unlink(missing_ok=True)
        (self.folder / "chart").symlink_to(source / "chart")
        program = self.folder / "bin/gitquorum"
        program.write_text(
            f'#!/bin/sh\nPYTHONPATH={source} exec {sys.executable} -P -m node "$@"\n'
        )
        program.chmod(0o755)

    def shell(self, *lines, ok=True):
        """Runs the lines in order, and returns all that they print."""
        said = ""
        for line in lines:
            print(f"{time.strftime('%X')} $ {line}", file=self._log, flush=True)
            ran = run(
                ["bash", "-o", "pipefail", "-c", line], self.environment, self.folder, STEP_S, ok
            )
            print(ran.said, file=self._log, flush=True)
            said += f"{ran.out}{ran.err}"
        return said

    def gitquorum(self, words, pod="git-0"):
        return self.shell(f"kubectl -n dev exec -i {pod} -c gitquorum -- gitquorum {words}")

    def get(self, *words):
        return json.loads(
            run(
                ["kubectl", "-n", "dev", "get", "-o", "json", *words], self.environment, self.folder
            ).out
        )

    def pods(self):
        listed = self.get("pods", "-l", "app.kubernetes.io/name=gitquorum")["items"]
        return {each["metadata"]["name"]: each for each in listed}

    def addresses(self):
        return {name: pod["status"].get("podIP") for name, pod in self.pods().items()}

    def await_ready(self, count, replaced=()):
        """``replaced`` are the addresses of the pods that must be gone.
        So a step fails if no address has changed."""

        def is_ready(pod):
            conditions = {
                each["type"]: each["status"] for each in pod["status"].get("conditions", ())
            }
            is_new = (
                "deletionTimestamp" not in pod["metadata"]
                and pod["status"].get("podIP") not in replaced
            )
            return is_new and conditions.get("Ready") == "True"

        wait(
            lambda: list(map(is_ready, self.pods().values())) == [True] * count,
            STEP_S,
            f"{count} pods are ready",
            3,
        )

    def set_value(self, **values):
        file = self.folder / "git-helm/values.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | values))

    def follow(self, *lines):
        """Runs ``init --helm``, the commands that it prints, and the ``node add`` that Helm
        prints."""
        notes = self.shell(*re.findall(r"(?m)^  ((?:kubectl|helm) .*)", self.shell(*lines)))
        (add,) = re.findall(r"kubectl .* node add .*", notes)
        self.shell(add)

    def await_healthy(self):
        """Commands find the pods through DNS, so ``doctor`` reports a restarted pod until the cache
        has its address."""
        doctor = (
            "kubectl -n dev exec git-0 -c gitquorum -- gitquorum doctor >&2 && echo healthy || true"
        )
        wait(lambda: self.shell(doctor).startswith("healthy"), 180, "doctor finds no problem", 10)

    def nodes(self):
        return {
            each["node_id"]: each
            for each in json.loads(self.gitquorum("node list --json 2>/dev/null"))["nodes"]
        }


def install(release):
    release.shell("kubectl create namespace dev")
    token = re.search(r"gqt_[\w-]+", release.shell(*blocks("Install")[0]))[0]
    release.shell("ssh-keygen -q -t ed25519 -N '' -f id")
    release.gitquorum("key add - --user ada --name test <id.pub")
    return token, release.gitquorum("repo create ada/demo")


def upgrade(release):
    before = release.addresses()
    release.check_out(ROOT)
    release.shell(*blocks("Updates")[0])
    assert set(release.addresses().values()).isdisjoint(before.values()), (
        "helm has waited for the whole update"
    )
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods().values()} == {
        f"{IMAGE}:{__version__}"
    }


def finalize(release):
    release.await_healthy()
    release.gitquorum("upgrade finalize --yes")


def restart(release):
    before = release.addresses()
    _, (command, follow_log) = blocks("Updates")
    release.shell(command)
    release.await_ready(3, before.values())
    assert release.shell(f"timeout 10 {follow_log}", ok=False).count("restarting") == 3


def drain(release):
    """Drains the machine of each pod, without a pause.
    Only the disruption budget keeps two pods from being down."""
    before = release.addresses()
    for pod in release.pods().values():
        release.shell(
            *(
                line.replace("MACHINE", pod["spec"]["nodeName"])
                for line in blocks("Drain a machine")[0]
            )
        )
    release.await_ready(3, before.values())


def grow(release):
    before = release.addresses()
    release.follow(*blocks("Grow")[0])
    release.await_ready(4)
    assert before.items() < release.addresses().items(), "growing restarts no pod"
    release.await_healthy()
    release.shell(*re.findall(r"kubectl .* node update .*", release.gitquorum("doctor")))
    assert {each["zone"] for each in release.nodes().values()} == {"zone-1", "zone-2", "zone-3"}
    release.gitquorum("node list --watch")


def shrink(release):
    release.shell(*blocks("Shrink, and grow again")[0])
    release.set_value(replicaCount=3)
    release.shell(*blocks("Updates")[0])
    release.await_ready(3)
    assert list(release.nodes()) == ["git-0", "git-1", "git-2"]


def grow_again(release):
    release.set_value(replicaCount=4)
    release.follow(*blocks("Shrink, and grow again")[1])
    release.await_ready(4)
    assert list(release.nodes()) == ["git-0", "git-1", "git-2", "git-3-2"]
    release.gitquorum("node list --watch")


def lose_volume(release):
    """The only step that is not planned.
    The machine lives on, so recovery.md's first command is left out."""
    address = release.addresses()["git-2"]
    volume = release.get("pvc/data-git-2")["spec"]["volumeName"]
    ((_, delete, _),) = (
        each
        for each in blocks("Replace a dead machine", "recovery")
        if each[0].startswith("kubectl")
    )
    release.shell(delete)
    release.await_ready(4, [address])
    assert release.get("pvc/data-git-2")["spec"]["volumeName"] != volume


def back_up(release):
    """Schedules backups to a real SeaweedFS. They go on when the pod that has set the schedule and
    made the first one is replaced."""
    ports = seaweedfs.new_ports()
    endpoint = f"http://{HUB}:{ports['s3.port']}"
    release.shell("mkdir bucket", "gitquorum backup new-secret backup.secret")
    secret = re.search(r"AGE-SECRET-KEY-1\w+", (release.folder / "backup.secret").read_text())[0]
    (release.folder / "backup.env").write_text(
        f"AWS_ENDPOINT_URL={endpoint}\nAWS_ACCESS_KEY_ID={seaweedfs.KEY}\n"
        f"AWS_SECRET_ACCESS_KEY={seaweedfs.SECRET}\nGITQUORUM_BACKUP_SECRET={secret}\n"
    )
    page = (ROOT / "docs/run/backup.md").read_text()
    command = re.search(r"(?ms)^\(cat backup\.env;.*?sh -a$", page)[0]

    def schedule():
        shown = release.gitquorum("schedule-backup --show --json 2>/dev/null", "git-2")
        return json.loads(shown)["schedules"][0]

    with seaweedfs.seaweedfs("weed", release.folder / "bucket", ports, seaweedfs.SECRET, HUB):
        seaweedfs.client_of(endpoint).create_bucket(Bucket="company")
        release.shell(command)
        wait(lambda: schedule()["verification"]["state"] == "ok", STEP_S, "it is verified", 5)
        address = release.addresses()["git-0"]
        release.shell("kubectl -n dev delete pod git-0")
        release.gitquorum("schedule-backup --now", "git-1")
        release.await_ready(3, [address])
        release.await_healthy()
        assert schedule()["backup"]["state"] == "ok"
        outside = "set -a; . ./backup.env; gitquorum backup verify s3://company/git"
        assert "backup 2 of" in release.shell(outside)
        release.gitquorum("schedule-backup --off")


def check(release):
    release.shell("helm -n dev test git")
    release.await_healthy()
    for words in ("status", "verify", "selfcheck", "audit"):
        release.gitquorum(words, "git-2")


SCENARIOS = {
    "routine": (restart, drain, grow, shrink, grow_again, lose_volume),
    "upgrade": (upgrade, finalize),
    "backup": (back_up,),
}


def run_scenario(release, name, old, say):
    """Returns whether no push was lost, and none failed in a planned step."""
    release.check_out(old if name == "upgrade" else ROOT)
    token, created = install(release)
    assert name == "upgrade" or "git clone https://git.example.org/ada/demo.git" in created, created
    pushers = Pushers(release.folder, release.environment, token)
    wait(
        lambda: not pushers.git("ls-remote", pushers.https, ok=False).code,
        120,
        "DNS has the new Service's address",
        2,
    )
    with pushers.running():
        for step in SCENARIOS[name]:
            pushers.step = step.__name__
            began_at = time.monotonic()
            try:
                step(release)
                time.sleep(AFTER_S)
            finally:
                acknowledged = pushers.acknowledged[pushers.step]
                failed = pushers.failed[pushers.step]
                counts = (
                    f"{len(acknowledged)} acknowledged, {len(failed)} failed, "
                    f"slowest {pushers.slowest_s[pushers.step]:.1f} s"
                )
                say(
                    "\n  ".join(
                        [f"{pushers.step}: {time.monotonic() - began_at:.0f} s, {counts}", *failed]
                    )
                )
            assert acknowledged, "the clients have pushed"
    lost = pushers.lost()
    acknowledged, failed = (
        sum(map(len, each.values())) for each in (pushers.acknowledged, pushers.failed)
    )
    say(
        f"in all: {acknowledged} acknowledged, {failed} failed, "
        f"{len(lost)} lost {' '.join(sorted(lost))}"
    )
    check(release)
    return not lost and failed == len(pushers.failed[lose_volume.__name__])


def main(old, results, name, cache_s):
    kept = Path(results, f"{name}-{cache_s}")
    kept.mkdir()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "Corefile").write_text(
            COREFILE.format(kubeconfig=os.environ["KUBECONFIG"], cache_s=cache_s)
        )
        for command in (["coredns", "-quiet"], ["sh", "-c", KEEP_LOGS, kept]):
            process = stack.enter_context(
                subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
            )
            stack.callback(process.kill)
        release = Release(folder, stack.enter_context((kept / "terminal").open("w")))
        stack.callback(
            release.shell, "kubectl -n dev get pods,events -o wide", "kubectl delete namespace dev"
        )
        passed = run_scenario(
            release, name, Path(old), lambda line: sys.stderr.write(f"DNS {cache_s} s, {line}\n")
        )
    complaints = re.compile("Unclosed|Traceback")
    noisy = [
        log.name for log in kept.glob("*.log") if complaints.search(log.read_text(errors="replace"))
    ]
    assert name == "upgrade" or not noisy, f"see the logs {noisy}"
    return not passed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
