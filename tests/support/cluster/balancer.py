"""Runs HAProxy in front of a cluster. It gives each HTTP request to the next node that is ready."""

import csv
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.request import urlopen

from node.cli.deploy.local.sockets import connects
from tests.support.cluster.backend import _running
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.lab import Lab
from tests.support.waiting import wait

CONFIG = """
listen nodes
  bind 127.0.0.1:{port}
  mode http
  balance roundrobin
  retries 3
  option redispatch 1
  option http-server-close
  option httpchk GET /readyz
  timeout connect 2s
  timeout check 10s
  timeout client 10m
  timeout server 10m
  stats uri /balancer
  default-server check inter 1s fall 2
"""


@dataclass(frozen=True)
class Balancer:
    url: str

    def nodes(self) -> dict[str, dict[str, str]]:
        """Returns HAProxy's statistics of each node."""
        with urlopen(f"{self.url}/balancer;csv", timeout=30) as answer:
            rows = csv.DictReader(answer.read().decode().splitlines())
        return {row["svname"]: row for row in rows if row["svname"].startswith("node-")}


@contextmanager
def balancer(cluster: Lab, folder: Path) -> Iterator[Balancer]:
    port = free_port_range(1)
    servers = (
        f"  server node-{number} {node.url.removeprefix('http://')}\n"
        for number, node in enumerate(cluster.nodes, 1)
    )
    config = folder / "haproxy.cfg"
    config.write_text(CONFIG.format(port=port) + "".join(servers))
    with _running(folder, "haproxy", "-db", "-q", "-f", str(config)):
        wait(lambda: connects("127.0.0.1", port), 60, "HAProxy listens")
        yield Balancer(f"http://127.0.0.1:{port}")
