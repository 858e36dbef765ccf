"""The Grafana dashboard, as a table of titles, units and queries.

``python -m tools.dashboard`` writes ``dashboard.json``, and a test checks that the file is current.
In a query, ``{C`` stands for the selector of the chosen cluster, and ``[R]`` stands for Grafana's
rate interval.
"""

import json
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

FILE = Path(__file__).parents[1] / "node/cli/deploy/observability/dashboard.json"
COLUMNS = 3
"""The number of panels per row."""
WIDTH = 8
"""The width of each panel. Grafana's grid is 24 units wide."""
HEIGHT = 8
SOURCE = {"type": "prometheus", "uid": "${source}"}


@dataclass(frozen=True, slots=True)
class Graph:
    title: str
    unit: str
    """The ID of a Grafana unit."""
    help: str
    queries: dict[str, str]
    """The queries, keyed by their legend."""


def _rate(name: str, by: str, only: str = "") -> str:
    return f"sum by ({by}) (rate(gitquorum_{name}{{C{only and ', ' + only}}}[R]))"


def _quantile(share: float, name: str, by: str = "") -> str:
    return f"histogram_quantile({share}, {_rate(f'{name}_bucket', f'le, {by}' if by else 'le')})"


_CLIENTS = 'route!~"peer|probe"'
_READ = 'route!~"peer|probe|unread"'
_FAILED = _READ + ', told=~"failed|unknown"'
_COMMITTED = 'outcome="committed"'
_TRIED = 'outcome!="rejected"'
_YES = 'vote="yes"'

ROWS = {
    "Can people push?": (
        Graph(
            "Answers",
            "reqps",
            (
                "Results of requests. refused: client error. failed: server error. "
                "left: disconnected."
            ),
            {"{{told}}": _rate("requests_total", "told", _CLIENTS)},
        ),
        Graph(
            "Failures",
            "percentunit",
            ("Share of answers that are failed or unknown. The alert Failing fires above 5 %."),
            {
                "{{route}}": (
                    f"{_rate('requests_total', 'route', _FAILED)} / "
                    f"{_rate('requests_total', 'route', _READ)}"
                )
            },
        ),
        Graph(
            "Quorum achievement",
            "percentunit",
            "Share of valid writes that were committed.",
            {
                "committed": (
                    f"{_rate('writes_total', 'cluster', _COMMITTED)} / "
                    f"{_rate('writes_total', 'cluster', _TRIED)}"
                )
            },
        ),
        Graph(
            "Write time",
            "s",
            "From submission to outcome, without the transfer of the pack.",
            {f"{share:.0%}": _quantile(share, "write_seconds") for share in (0.5, 0.9, 0.99)},
        ),
        Graph(
            "Phases of a write, 90 %",
            "s",
            ("Where the time of a write goes. For one push: gitquorum tx show ID."),
            {"{{phase}}": _quantile(0.9, "phase_seconds", "phase")},
        ),
        Graph(
            "Time to answer, 90 %",
            "s",
            "Until the first byte of the answer.",
            {"{{route}}": _quantile(0.9, "request_seconds", "route")},
        ),
    ),
    "Nodes": (
        Graph(
            "Accepts pushes",
            "bool_yes_no",
            ("A node that does not answer Prometheus counts as no."),
            {"{{node}}": 'max by (node) (gitquorum_ready{C, role="write"} or 0 * up{C})'},
        ),
        Graph(
            "Connectivity",
            "bool_yes_no",
            ("Whether any other node reaches this one, and whether it reaches the broker."),
            {
                "{{peer}} is reachable": "max by (peer) (gitquorum_peer_up{C})",
                "{{node}} reaches the broker": "gitquorum_broker_up{C}",
            },
        ),
        Graph(
            "HTTP fallback",
            "ops",
            ("Messages sent over HTTP because the broker was down or a reply was overdue."),
            {"{{node}}": "rate(gitquorum_fallback_messages_total{C}[R])"},
        ),
        Graph(
            "Behind and in doubt",
            "s",
            ("How old a node's data may be, and the age of its oldest undecided change."),
            {
                "{{node}} behind": "gitquorum_behind_seconds{C}",
                "{{node}} in doubt": "gitquorum_doubt_seconds{C}",
            },
        ),
        Graph(
            "Yes votes",
            "percentunit",
            ("Share of the prepare messages that each peer answered with yes."),
            {
                "{{peer}}": (
                    f"{_rate('votes_total', 'peer', _YES)} / {_rate('asked_total', 'peer')}"
                )
            },
        ),
        Graph(
            "Time to vote, 90 %",
            "s",
            ("From prepare to the vote of each peer: the round trip plus its disk write."),
            {"{{peer}}": _quantile(0.9, "peer_delay_seconds", "peer")},
        ),
        Graph(
            "Queues",
            "short",
            ("Queued requests, and requests per second that a concurrency limit refused."),
            {
                "{{gate}} waiting": "sum by (gate) (gitquorum_gate_waiting{C})",
                "{{gate}} refused": _rate("gate_refused_total", "gate"),
                "{{lane}} lane, mean waiting": _rate("slot_wait_seconds_total", "lane"),
            },
        ),
    ),
    "Disks": (
        Graph(
            "Disk used",
            "percentunit",
            ("Use of data_dir's file system. The alert DiskFilling fires above 85 %."),
            {"{{node}}": "1 - gitquorum_disk_free_bytes{C} / gitquorum_disk_size_bytes{C}"},
        ),
        Graph(
            "Journal fsync, 99 %",
            "s",
            "Every push waits for an fsync on a quorum of nodes.",
            {"{{node}}": _quantile(0.99, "journal_sync_seconds", "node")},
        ),
        Graph(
            "Git processes, 90 %",
            "s",
            "How long one git process runs.",
            {"{{command}}": _quantile(0.9, "git_seconds", "command")},
        ),
        Graph(
            "Sizes",
            "bytes",
            "Repositories are measured at least once an hour.",
            {
                "all repositories": "max(gitquorum_repositories_bytes{C})",
                "average repository": (
                    "max(gitquorum_repositories_bytes{C} / gitquorum_repositories{C})"
                ),
                "{{node}} journal": "gitquorum_journal_bytes{C}",
            },
        ),
        Graph(
            "Repositories",
            "short",
            "Counted at least once an hour.",
            {"{{node}}": "gitquorum_repositories{C}"},
        ),
        Graph(
            "Damage",
            "short",
            ("Repairs since the node started, and alarms. Replace a disk that has damage often."),
            {
                "{{node}} repairs": "sum by (node) (gitquorum_damage_total{C})",
                "{{node}} alarms": "gitquorum_alarms{C}",
            },
        ),
    ),
    "Machine": (
        Graph(
            "Processor",
            "percentunit",
            ("CPU use of the node's own process, without git. 100 % is one core."),
            {"{{node}}": "rate(process_cpu_seconds_total{C}[R])"},
        ),
        Graph(
            "Memory",
            "bytes",
            "The node's own memory, without git.",
            {"{{node}}": "process_resident_memory_bytes{C}"},
        ),
        Graph(
            "Event loop busy",
            "percentunit",
            "CPU use of the thread that handles every request and vote. It cannot exceed 100 %.",
            {"{{node}}": _rate("loop_cpu_seconds_total", "node")},
        ),
        Graph(
            "Event loop delay, 99 %",
            "s",
            ("Every request on that node waits this much longer at each step."),
            {"{{node}}": _quantile(0.99, "loop_delay_seconds", "node")},
        ),
        Graph(
            "Disk traffic",
            "Bps",
            "Measured for the whole machine.",
            {"{{node}} {{direction}}": _rate("machine_disk_bytes_total", "node, direction")},
        ),
        Graph(
            "Disk operations",
            "iops",
            "Measured for the whole machine.",
            {"{{node}} {{direction}}": _rate("machine_disk_operations_total", "node, direction")},
        ),
        Graph(
            "Network traffic",
            "Bps",
            "Measured for the whole machine.",
            {"{{node}} {{direction}}": _rate("machine_network_bytes_total", "node, direction")},
        ),
        Graph(
            "Connections",
            "short",
            "Open TCP connections.",
            {"{{node}} {{side}}": "gitquorum_connections{C}"},
        ),
        Graph(
            "File descriptors",
            "percentunit",
            "Share of the limit that is in use.",
            {"{{node}}": "process_open_fds{C} / process_max_fds{C}"},
        ),
    ),
}


def text() -> str:
    """Returns the content of ``dashboard.json``."""
    cluster = {
        "query": 'label_values(up{job="gitquorum"}, cluster)',
        "datasource": SOURCE,
        "refresh": 2,
    }
    variables = [
        {"type": "datasource", "name": "source", "label": "Data source", "query": "prometheus"},
        {"type": "query", "name": "cluster", "label": "Cluster", **cluster},
    ]
    dashboard = {
        "uid": "gitquorum",
        "title": "gitquorum",
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": variables},
        "panels": _panels(),
    }
    return json.dumps(dashboard, indent=1) + "\n"


def _panels() -> list[dict[str, Any]]:
    panels: list[dict[str, Any]] = []
    ids = count(1)
    top = 0
    for title, graphs in ROWS.items():
        place = {"x": 0, "y": top, "w": COLUMNS * WIDTH, "h": 1}
        panels.append(
            {
                "id": next(ids),
                "type": "row",
                "title": title,
                "collapsed": False,
                "gridPos": place,
                "panels": [],
            }
        )
        for number, graph in enumerate(graphs):
            place = {
                "x": number % COLUMNS * WIDTH,
                "y": top + 1 + number // COLUMNS * HEIGHT,
                "w": WIDTH,
                "h": HEIGHT,
            }
            panels.append({"id": next(ids), **_panel(graph), "gridPos": place})
        top = place["y"] + HEIGHT
    return panels


def _panel(graph: Graph) -> dict[str, Any]:
    targets = [
        {"refId": letter, "expr": _query(query), "legendFormat": legend}
        for letter, (legend, query) in zip("ABCDEF", graph.queries.items(), strict=False)
    ]
    return {
        "type": "timeseries",
        "title": graph.title,
        "description": graph.help,
        "datasource": SOURCE,
        "targets": targets,
        "fieldConfig": {"defaults": {"unit": graph.unit, "min": 0}, "overrides": []},
    }


def _query(short: str) -> str:
    selected = short.replace("{C", '{job="gitquorum", cluster="$cluster"')
    return selected.replace("[R]", "[$__rate_interval]")


if __name__ == "__main__":
    FILE.write_text(text())
