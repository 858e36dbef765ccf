"""The real Prometheus and Alertmanager, started with the files that ``gitquorum`` has generated."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

import pytest
import yaml

from tests.support.cluster.harness import Ran, free_port_range, run
from tests.support.waiting import wait

SHIPPED = Path(__file__).parents[2] / "node" / "command" / "observability"
RULES = SHIPPED / "rules.yml"
ALERTMANAGER = shutil.which("prometheus-alertmanager") or "alertmanager"

installed = pytest.mark.skipif(
    not all(map(shutil.which, ("prometheus", "promtool", ALERTMANAGER, "amtool"))),
    reason="Prometheus or Alertmanager is not installed; run: tools/watchers",
)

_DURATION = re.compile(r"(?P<before>\[|\b(?:for|interval|\w+_interval|group_wait): )(?P<number>\d+)(?P<unit>[smh])\b")
_SECONDS = {"s": 1, "m": 60, "h": 3600}


def alerts() -> dict[str, dict[str, Any]]:
    """The alerting rules, by name."""
    (group,) = yaml.safe_load(RULES.read_text())["groups"]
    return {rule["alert"]: rule for rule in group["rules"] if "alert" in rule}


def tool(*command: str | Path, stdin: bytes = b"") -> Ran:
    """Runs a tool, which must succeed."""
    return run([str(word) for word in command], os.environ, SHIPPED, stdin=stdin)


def faster(text: str, times: int) -> str:
    """Divides every interval, window and wait in a configuration by ``times``. Thresholds are unchanged."""
    return _DURATION.sub(lambda it: f"{it['before']}{int(it['number']) * _SECONDS[it['unit']] * 1000 // times}ms", text)


def fetch(url: str) -> bytes:
    try:
        with build_opener(ProxyHandler({})).open(url, timeout=30) as answer:
            return bytes(answer.read())
    except HTTPError as error:
        error.close()  # the error holds the response, and Python 3.14 warns if that stays open
        raise


class Prometheus:
    def __init__(self, url: str) -> None:
        self.url = url

    def query(self, expression: str) -> list[tuple[dict[str, str], float]]:
        found = json.loads(fetch(f"{self.url}/api/v1/query?{urlencode({'query': expression})}"))["data"]["result"]
        return [(each["metric"], float(each["value"][1])) for each in found]

    def rules(self) -> list[dict[str, Any]]:
        return [rule for group in json.loads(fetch(f"{self.url}/api/v1/rules"))["data"]["groups"] for rule in group["rules"]]


@contextmanager
def prometheus(home: Path, folder: Path, times: int, alertmanager_url: str) -> Iterator[Prometheus]:
    """Runs Prometheus on copies of the files in ``home``, sped up by the factor ``times``, with the test's Alertmanager."""
    for name in ("prometheus.yml", "rules.yml"):
        text = (home / name).read_text().replace("127.0.0.1:9093", alertmanager_url.removeprefix("http://"))
        (folder / name).write_text(faster(text, times))
    with _running(folder, "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=series") as url:
        yield Prometheus(url)


@contextmanager
def alertmanager(home: Path, folder: Path, times: int) -> Iterator[str]:
    """Runs Alertmanager and yields its URL."""
    (folder / "alertmanager.yml").write_text(faster((home / "alertmanager.yml").read_text(), times))
    options = ("--config.file=alertmanager.yml", "--storage.path=silences", "--cluster.listen-address=")
    with _running(folder, ALERTMANAGER, *options) as url:
        yield url


@contextmanager
def _running(folder: Path, program: str, *options: str) -> Iterator[str]:
    address, log = f"127.0.0.1:{free_port_range(1)}", folder / f"{Path(program).name}.log"
    with open(log, "wb") as file:
        process = subprocess.Popen([program, *options, f"--web.listen-address={address}"], cwd=folder, stdout=file, stderr=file)

    def ready() -> bool:
        assert process.poll() is None, log.read_text()
        with suppress(OSError):
            return bool(fetch(f"http://{address}/-/ready"))
        return False

    try:
        wait(ready, 60, f"{program} is ready")
        yield f"http://{address}"
    finally:
        process.kill()
        process.wait(30)
