"""Restarts a release's pods after a change, one at a time and never while another one is down.

Kubernetes' own rolling update cannot promise that here. Founding needs
``podManagementPolicy: Parallel``, and with it the controller deletes the highest pod without
looking at the lower ones. So the StatefulSet is ``OnDelete``, and this program evicts its outdated
pods. The API server checks each eviction against the disruption budget.

A cluster below ``LEVEL_MIN`` cannot change its image one pod at a time, so the updater refuses
that.

Once a pod is ready, the updater also records that the cluster is founded (``founded.yaml``).

It uses only the standard library, so it runs in the image of any release.
"""

import json
import os
import re
import signal
import ssl
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
DONE = Path("/tmp/done")
"""Exists once the update is complete.
The readiness probe looks for it, which makes ``helm upgrade --wait`` wait."""
POLL_S = 2.0
TIMEOUT_S = 10.0
LEVEL_MIN = 9
METRICS_PORT = 3101
METRICS_BYTES_MAX = 4 * 1024**2


@dataclass(frozen=True)
class Pod:
    name: str
    uid: str
    outdated: bool
    ready: bool
    image: str = ""
    address: str = ""


def next_to_restart(pods: Sequence[Pod]) -> Pod | None:
    """A pod that is down goes first, because the update may be its repair.
    An updated pod that is down stops the update."""
    if any(not pod.ready and not pod.outdated for pod in pods):
        return None
    return max(
        (pod for pod in reversed(pods) if pod.outdated), key=lambda pod: not pod.ready, default=None
    )


def level_of(address: str) -> int | None:
    """Reads the cluster's level from a pod's metrics.
    Returns ``None`` if the pod does not answer, as behind a service mesh."""
    connection = HTTPConnection(address, METRICS_PORT, timeout=TIMEOUT_S)
    try:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read(METRICS_BYTES_MAX)
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()
    found = re.search(rb'^gitquorum_level\{[^}]*stage="active"[^}]*\} (\d+)', text, re.MULTILINE)
    return int(found[1]) if found else None


def needs_conversion(pods: Sequence[Pod], image: str) -> bool:
    """Whether a pod with another image reports a level from which this image cannot go on."""
    levels = (level_of(pod.address) for pod in pods if pod.address and pod.image != image)
    level = next(filter(None, levels), LEVEL_MIN)
    return level < LEVEL_MIN


class Updater:
    def __init__(self, release: str, checksum: str, founded_entry: str) -> None:
        self._release = release
        self._checksum = checksum
        self._founded_entry = founded_entry
        self._namespace = (ACCOUNT / "namespace").read_text().strip()
        self._seen: list[Pod] = []
        self._changed_at = time.monotonic()

    def step(self) -> str:
        """Evicts at most one pod, and returns a line for the log."""
        group = self._call(
            "GET", f"/apis/apps/v1/namespaces/{self._namespace}/statefulsets/{self._release}"
        )
        metadata = group["metadata"]
        spec = group["spec"]
        status = group["status"]
        if metadata["annotations"].get("checksum/values") != self._checksum:
            return "waiting for Helm to change the StatefulSet"
        if status.get("observedGeneration") != metadata["generation"]:
            return "waiting for Kubernetes to notice the change"
        pods = self._pods(spec["replicas"], status["updateRevision"])
        if any(pod.ready for pod in pods):
            self._record_founding()
        if pods != self._seen:
            self._seen = pods
            self._changed_at = time.monotonic()
        if all(pod.ready and not pod.outdated for pod in pods):
            DONE.touch()
            return "every pod is up to date"
        DONE.unlink(missing_ok=True)
        pod = next_to_restart(pods)
        if needs_conversion(pods, spec["template"]["spec"]["containers"][0]["image"]):
            return f"no pod is restarted. {os.environ['CONVERSION']}"
        if not pod:
            return f"waiting for {', '.join(pod.name for pod in pods if not pod.ready)} to be ready"
        if time.monotonic() - self._changed_at < spec.get("minReadySeconds", 0):
            return f"{pod.name} is next"
        eviction = {
            "metadata": {"name": pod.name},
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        }
        path = f"/api/v1/namespaces/{self._namespace}/pods/{pod.name}/eviction"
        self._call("POST", path, {"apiVersion": "policy/v1", "kind": "Eviction", **eviction})
        return f"restarting {pod.name}"

    def _record_founding(self) -> None:
        path = f"/api/v1/namespaces/{self._namespace}/configmaps/{self._release}-founded"
        if self._founded_entry not in self._call("GET", path).get("data", {}):
            self._call("PATCH", path, {"data": {self._founded_entry: "true"}})

    def _pods(self, count: int, revision: str) -> list[Pod]:
        """In order.
        A pod that is absent or terminating counts as updated, because its successor will be."""
        selector = f"app.kubernetes.io/name=gitquorum,app.kubernetes.io/instance={self._release}"
        listed = self._call(
            "GET", f"/api/v1/namespaces/{self._namespace}/pods?labelSelector={selector}"
        )["items"]
        pods = {
            name: Pod(name, "", False, False)
            for name in (f"{self._release}-{number}" for number in range(count))
        }
        for each in listed:
            metadata = each["metadata"]
            conditions = each["status"].get("conditions", ())
            if metadata["name"] in pods and "deletionTimestamp" not in metadata:
                outdated = metadata["labels"]["controller-revision-hash"] != revision
                ready = any(
                    (condition["type"], condition["status"]) == ("Ready", "True")
                    for condition in conditions
                )
                containers = {one["name"]: one for one in each["spec"]["containers"]}
                pods[metadata["name"]] = Pod(
                    name=metadata["name"],
                    uid=metadata["uid"],
                    outdated=outdated,
                    ready=ready,
                    image=containers["gitquorum"]["image"],
                    address=each["status"].get("podIP", ""),
                )
        return list(pods.values())

    def _call(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
        """Reads the token every time, because Kubernetes renews it."""
        host = os.environ["KUBERNETES_SERVICE_HOST"]
        port = int(os.environ["KUBERNETES_SERVICE_PORT"])
        tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
        # Python sets it, and older clusters' certificates do not comply.
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {
            "Authorization": f"Bearer {(ACCOUNT / 'token').read_text().strip()}",
            "Content-Type": f"application/{kind}",
        }
        connection = HTTPSConnection(host, port, timeout=TIMEOUT_S, context=tls)
        try:
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            answer = json.load(response)
        finally:
            connection.close()
        if response.status >= 300:
            raise HTTPException(f"{method} {path}: {answer.get('message')}")
        return answer


def main() -> None:
    # Process 1 ignores a signal that has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    updater = Updater(os.environ["RELEASE"], os.environ["CHECKSUM"], os.environ["FOUNDED_ENTRY"])
    last = ""
    while True:
        try:
            line = updater.step()
        except (OSError, HTTPException, ValueError) as error:
            line = f"trying again: {error}"
        if line != last:
            sys.stderr.write(f"{line}\n")
        last = line
        time.sleep(POLL_S)


if __name__ == "__main__":
    main()
