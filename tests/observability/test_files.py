"""Checks the configuration files for programs that cannot run in tests.
Also checks that the wheel contains these files."""

import json
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models import units
from grafana_foundation_sdk.models.dashboard import Dashboard

from node.cli.deploy.compose import FOLDER, ComposeOptions, init_compose
from node.cli.deploy.observability.receiver import receiver_of
from tests.observability.programs import SHIPPED, installed, tool
from tests.support.cluster.harness import run
from tests.support.fakes.command_cluster import Recorder
from tools import dashboard

ROOT = Path(__file__).parents[2]
SERVICES = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]
WATCHERS = {
    name: each for name, each in SERVICES.items() if not name.startswith(("node", "rabbitmq"))
}


@pytest.fixture
def written(tmp_path: Path) -> Path:
    (tmp_path / "compose.yaml").touch()
    receiver = receiver_of("ops@example.org", "mail.example.org:587", None)
    init_compose(
        tmp_path,
        ComposeOptions(broker_cluster=True, observability=True, receiver=receiver),
        Recorder(),
    )
    return tmp_path / FOLDER


def leaves(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(each, f"{path}/{key}")
    else:
        yield path, value


def test_the_dashboard_file_is_up_to_date() -> None:
    assert dashboard.FILE.read_text() == dashboard.text(), "run: python -m tools.dashboard"


def test_the_grafana_library_recognizes_every_field_and_unit_in_the_dashboard() -> None:
    """The library silently drops unknown fields."""
    register_default_plugins()
    ours = json.loads(dashboard.text())
    theirs = json.loads(JSONEncoder().encode(Dashboard.from_json(ours)))
    assert set(leaves(ours)) - set(leaves(theirs)) == set()
    known = {value for name, value in vars(units).items() if isinstance(value, str)}
    assert {graph.unit for graphs in dashboard.ROWS.values() for graph in graphs} <= known


def test_no_two_graphs_overlap() -> None:
    places = [panel["gridPos"] for panel in json.loads(dashboard.text())["panels"]]
    cells = [
        (at["x"] + x, at["y"] + y) for at in places for x in range(at["w"]) for y in range(at["h"])
    ]
    assert len(cells) == len(set(cells))


@installed
def test_prometheus_and_alertmanager_accept_the_generated_compose_configuration(
    written: Path,
) -> None:
    assert (
        "38 rules found"
        in tool(
            "promtool", "check", "config", written / "observability/prometheus/prometheus.yml"
        ).said
    )
    tool("amtool", "check-config", written / "observability/alertmanager/alertmanager.yml")


def test_prometheus_scrapes_every_node_and_broker_in_the_compose_file(written: Path) -> None:
    config = yaml.safe_load((written / "observability/prometheus/prometheus.yml").read_text())
    jobs = config["scrape_configs"]
    targets = {
        target for job in jobs for each in job["static_configs"] for target in each["targets"]
    }
    ports = {
        name: each.get("environment", {}).get("GITQUORUM_METRICS_PORT", 15692)
        for name, each in SERVICES.items()
    }
    assert targets == {f"{name}:{port}" for name, port in ports.items() if name not in WATCHERS}


@pytest.mark.parametrize("name", ["prometheus", "alertmanager", "grafana", "filebeat"])
def test_all_container_configuration_files_exist_and_are_world_readable(
    written: Path, name: str
) -> None:
    (mount,) = (each for each in WATCHERS[name]["volumes"] if "/etc/gitquorum" in str(each))
    folder = written / mount["source"].partition("}/")[2]
    files = [yaml.safe_load(path.read_text()) for path in folder.rglob("*.yml")]
    named = [
        str(value).partition("/etc/gitquorum/")[2] for _, value in leaves([WATCHERS[name], files])
    ]
    assert any(named)
    assert all((folder / each).exists() for each in named)
    assert all(
        path.stat().st_mode & 0o007 == (5 if path.is_dir() else 4)
        for path in (folder, *folder.rglob("*"))
    )
    assert written.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("name", WATCHERS)
def test_every_monitoring_service_is_optional_and_has_safe_defaults(name: str) -> None:
    service = WATCHERS[name]
    assert service["profiles"] in (["observability"], ["traces"], ["elk"])
    assert service["mem_limit"]
    assert all(port.startswith("127.0.0.1:") for port in service.get("ports", ()))
    assert (
        service["image"].rstrip("}").rpartition(":")[2].lstrip("-v").replace(".", "", 2).isdecimal()
    )
    assert "docker.sock" not in str(service)


def test_the_wheel_contains_every_file(tmp_path: Path) -> None:
    run(
        [
            sys.executable,
            "-m",
            "hatchling",
            "build",
            "--target",
            "wheel",
            "--directory",
            str(tmp_path),
        ],
        {},
        ROOT,
    )
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        shipped = {str(path.relative_to(ROOT)) for path in SHIPPED.glob("*.*")}
        assert shipped <= set(wheel.namelist())
