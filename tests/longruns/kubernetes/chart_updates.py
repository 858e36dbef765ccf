"""Checks on a real Kubernetes control plane that an update never takes down two pods at once.

    .venv/bin/python -m tests.longruns.kubernetes.chart_updates OLD_CHART

``OLD_CHART`` is the chart of release 0.3.0. The script installs that chart, shows that an update
takes two pods down, and upgrades to the current chart. The script stands in for the kubelet: it
reports pod readiness, and runs the updater under the updater's service account. It needs ``helm``
on PATH, as well as the programs listed in ``control_plane.py``.
"""

import argparse
import re
import shlex
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.longruns.kubernetes.chart import CHART, GITQUORUM
from tests.longruns.kubernetes.control_plane import ControlPlane
from tests.support.waiting import wait

PODS = "/api/v1/namespaces/dev/pods"
NAMES = ["git-0", "git-1", "git-2"]
START_S = 2.0
"""How long a new pod takes to become ready."""
MIN_READY_S = 2
"""Replaces the charts' ``minReadySeconds``, to save time."""
WATCH_S = 8.0
"""How long the test watches to confirm that the other pods are not replaced."""


class Release:
    def __init__(self, plane, helm_options):
        self.plane = plane
        self.helm_options = helm_options
        self.broken = lambda pod: False
        self.restarted = []
        self.most_down = 0
        self._uids = {}
        self._created_at = {}
        self._updater = None
        self._updater_uid = None
        self._done = plane.folder / "done"
        plane.run(*GITQUORUM, "init", "--helm", "dev/git")

    def helm(self, chart, *settings):
        """Installs or upgrades the release.
        If the chart asks for a preparatory command, runs that command and retries."""
        options = (
            "-f",
            "git-helm/values.json",
            *(f"--set={each}" for each in settings),
            *self.helm_options,
        )
        self.restarted = []
        self.most_down = 0
        with tempfile.TemporaryDirectory() as copy:
            template = shutil.copytree(chart, Path(copy, "chart")) / "templates/statefulset.yaml"
            template.write_text(
                template.read_text().replace(
                    "minReadySeconds: 10", f"minReadySeconds: {MIN_READY_S}"
                )
            )
            command = ("helm", "upgrade", "--install", "git", template.parents[1], *options)
            ran = self.plane.run(*command, ok=False)
            if ran.code:
                advice = re.search("kubectl .*", ran.err)
                assert advice, ran.err
                sys.stdout.write(f"the chart asks for: {advice[0]}\n")
                self.plane.run(*shlex.split(advice[0]))
                self.plane.run(*command)

    def uninstall(self):
        self.plane.run("helm", "uninstall", "git")
        self.until(lambda _: not self.plane.call("GET", PODS)["items"], "the pods are gone")

    def is_founded(self):
        """Whether the ConfigMap has the entry that a new pod looks for."""
        group = self.plane.call("GET", "/apis/apps/v1/namespaces/dev/statefulsets/git")
        script = group["spec"]["template"]["spec"]["initContainers"][0]["command"][-1]
        record = self.plane.call("GET", "/api/v1/namespaces/dev/configmaps/git-founded")
        return re.search(r"/mnt/founded/(\S+)", script)[1] in record.get("data", {})

    def break_pod(self, name):
        """Takes a pod down until it is replaced, or until ``repair`` is called."""
        self.broken = lambda pod, uid=self._uids[name]: pod["metadata"]["uid"] == uid
        self.watch(0.5)

    def repair(self):
        self.broken = lambda pod: False

    def watch(self, seconds):
        end_at = time.monotonic() + seconds
        self.until(lambda _: time.monotonic() > end_at, "the time has passed")

    def until(self, condition, what):
        wait(lambda: condition(self._tick()), 90, what, 0.3)

    def until_updated(self, restarts):
        self.until(
            lambda ready: len(self.restarted) >= restarts and ready == NAMES,
            f"{restarts} pods have restarted",
        )
        if self._updater:
            self.until(lambda _: self._done.exists(), "the updater is ready")

    def _tick(self):
        """Simulates one kubelet iteration, and returns the names of the ready pods."""
        pods = [
            each
            for each in self.plane.call("GET", PODS)["items"]
            if "deletionTimestamp" not in each["metadata"]
        ]
        self._run_updater(
            next(
                (each for each in pods if each["metadata"]["name"].startswith("git-updater-")), None
            )
        )
        ready = []
        for pod in (each for each in pods if each["metadata"]["name"] in NAMES):
            name = pod["metadata"]["name"]
            uid = pod["metadata"]["uid"]
            if self._uids.get(name) != uid:
                self.restarted += [name] if name in self._uids else []
                self._uids[name] = uid
                self._created_at[name] = time.monotonic()
            is_ready = not self.broken(pod) and time.monotonic() > self._created_at[name] + START_S
            self._report(pod, is_ready)
            ready += [name] if is_ready else []
        self.most_down = max(self.most_down, len(NAMES) - len(ready))
        return ready

    def _report(self, pod, ready):
        if [
            each["status"]
            for each in pod["status"].get("conditions", ())
            if each["type"] == "Ready"
        ] != [str(ready)]:
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            status = {
                "phase": "Running",
                "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": now}],
            }
            self.plane.call("PATCH", f"{PODS}/{pod['metadata']['name']}/status", {"status": status})

    def _run_updater(self, pod):
        """Runs the pod's own command, with only its paths replaced."""
        uid = pod and pod["metadata"]["uid"]
        if uid == self._updater_uid:
            return
        if self._updater:
            self._updater.terminate()
            assert self._updater.wait(30) == 0
        self._updater = None
        self._updater_uid = uid
        self._done.unlink(missing_ok=True)
        if pod:
            folder = self.plane.folder
            container = pod["spec"]["containers"][0]
            (folder / "token").write_text(
                self.plane.run("kubectl", "create", "token", pod["spec"]["serviceAccountName"]).out
            )
            (folder / "namespace").write_text("dev")
            (folder / "ca.crt").write_bytes((folder / "ca.pem").read_bytes())
            program = container["command"][2].replace(
                "/var/run/secrets/kubernetes.io/serviceaccount", str(folder)
            )
            program = program.replace(
                container["readinessProbe"]["exec"]["command"][-1], str(self._done)
            )
            environment = {each["name"]: each["value"] for each in container["env"]}
            address = {
                "KUBERNETES_SERVICE_HOST": "127.0.0.1",
                "KUBERNETES_SERVICE_PORT": str(self.plane.port),
            }
            self._updater = self.plane.start(
                "updater", [sys.executable, "-I", "-c", program], **environment, **address
            )


def scenarios(release, old_chart):
    release.helm(old_chart)
    release.until_updated(0)
    release.watch(2 * MIN_READY_S)
    release.break_pod("git-0")
    release.helm(old_chart, "image.tag=a")
    release.until(lambda _: release.restarted, "a pod restarts")
    assert release.restarted == ["git-2"]
    assert release.most_down == 2
    release.repair()
    release.until_updated(3)
    yield "the old chart, with git-0 down"

    release.break_pod("git-0")
    release.helm(CHART)
    release.until_updated(3)
    assert release.restarted == ["git-0", "git-2", "git-1"]
    assert release.most_down == 1
    assert release.is_founded()
    yield "the upgrade to this chart, with git-0 down"

    release.broken = lambda pod: pod["metadata"]["name"] == "git-0"
    release.helm(CHART, "image.tag=b")
    release.until(lambda _: release.restarted, "git-0 restarts")
    release.watch(WATCH_S)
    assert release.restarted == ["git-0"]
    release.repair()
    release.until_updated(3)
    assert release.most_down == 1
    yield "an update that waits, because git-0 stays down"

    release.broken = lambda pod: pod["spec"]["containers"][0]["image"].endswith(":bad")
    release.helm(CHART, "image.tag=bad")
    release.until(lambda _: release.restarted, "a pod restarts")
    release.watch(WATCH_S)
    release.plane.run("helm", "rollback", "git", *release.helm_options)
    release.until_updated(2)
    assert release.restarted == ["git-2", "git-2"]
    assert release.most_down == 1
    yield "a version that does not start, and helm rollback"

    release.restarted = []
    release.plane.run("kubectl", "rollout", "restart", "statefulset/git")
    release.until(lambda ready: release.restarted and ready == NAMES, "the first pod is back")
    release.break_pod("git-0")
    release.until_updated(3)
    assert release.restarted == ["git-2", "git-0", "git-1"]
    assert release.most_down == 1
    yield "kubectl rollout restart, during which git-0 fails"

    release.helm(old_chart)
    release.until_updated(3)
    assert release.most_down == 1
    yield "back to the old chart"

    release.uninstall()
    release.broken = lambda pod: True
    release.helm(CHART)
    assert release.is_founded()
    yield "helm uninstall, and an installation with the same keys"

    release.uninstall()
    shutil.rmtree(release.plane.folder / "git-helm")
    release.plane.run(*GITQUORUM, "init", "--helm", "dev/git")
    release.helm(CHART)
    release.watch(WATCH_S)
    assert not release.is_founded()
    release.repair()
    release.until_updated(0)
    assert release.is_founded()
    yield "an installation with new keys"


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("old_chart", type=Path)
    parser.add_argument(
        "--client-side", action="store_true", help="make Helm 4 apply changes as Helm 3 does"
    )
    options = parser.parse_args()
    with ExitStack() as stack:
        plane = ControlPlane(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        release = Release(plane, ["--server-side=false"] if options.client_side else [])
        for name in scenarios(release, options.old_chart.absolute()):
            sys.stdout.write(
                f"{name}: restarted {', '.join(release.restarted)}; "
                f"at most {release.most_down} down\n"
            )
            sys.stdout.flush()


if __name__ == "__main__":
    main()
