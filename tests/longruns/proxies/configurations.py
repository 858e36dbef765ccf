"""Starts each proxy, either with the settings that the manual prints or with no more than it needs
to run.

The manual's text is changed only in its addresses and file names. The proxies with defaults take
plain HTTP from clients, so that ``link.py`` can recognize the answer to a push.
"""

import json
import os
import re
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from node.cli.deploy.local.sockets import connects
from tests import ROOT
from tests.support.cluster.backend import _running
from tests.support.waiting import wait

SCALING = ROOT / "docs/run/scaling.md"
DEPLOY = ROOT / "docs/run/deploy.md"


@dataclass(frozen=True)
class Site:
    """The ports on 127.0.0.1, and the folder of a node, whose certificate for ``localhost`` the
    proxies use too."""

    port: int
    ssh_port: int
    nodes: list[int]
    ssh_nodes: list[int]
    keys: Path


def printed(page: Path, containing: str) -> str:
    (block,) = (block for block in page.read_text().split("```")[1::2] if containing in block)
    return block


def localized(text: str, site: Site) -> str:
    for number, ports in enumerate(zip(site.nodes, site.ssh_nodes, strict=True), start=1):
        for public, port in zip((443, 3021), ports, strict=True):
            text = text.replace(f"git{number}.example.org:{public}", f"127.0.0.1:{port}")
    for name, file in (("ca.pem", "ca.pem"), ("git.pem", "cert.pem"), ("git.key", "tls.pem")):
        text = re.sub(rf"/etc/\w+/{name}", str(site.keys / file), text)
    text = text.replace(" :443", f" 127.0.0.1:{site.port}").replace(
        " :3021", f" 127.0.0.1:{site.ssh_port}"
    )
    return text.replace("listen 443", f"listen 127.0.0.1:{site.port}").replace(
        "git.example.org", "localhost"
    )


def nginx(site: Site, folder: Path, *, manual: bool) -> list[str]:
    if manual:
        config = localized(printed(SCALING, "upstream gitquorum"), site).replace(
            "/var/cache", str(folder)
        )
    else:  # nginx sends the upstream's name as the Host header
        servers = "".join(f"server 127.0.0.1:{port}; " for port in site.nodes)
        location = "location / { proxy_pass https://localhost; }"
        config = (
            f"upstream localhost {{ {servers}}} server {{ listen 127.0.0.1:{site.port}; "
            f"{location} }}"
        )
    temporary = "".join(
        f"{kind}_temp_path tmp; " for kind in ("client_body", "fastcgi", "proxy", "scgi", "uwsgi")
    )
    user = "user root;" if os.geteuid() == 0 else ""
    (folder / "nginx.conf").write_text(
        f"{user} daemon off; pid nginx.pid; error_log log; events {{}} http {{ access_log off; "
        f"{temporary}\n{config}\n}}"
    )
    return ["-p", str(folder), "-c", "nginx.conf", "-e", "log"]


def haproxy(site: Site, folder: Path, *, manual: bool) -> list[str]:
    if manual:
        config = localized(printed(SCALING, "listen https"), site)
    else:
        servers = "".join(
            f"  server {port} 127.0.0.1:{port} ssl ca-file {site.keys}/ca.pem\n"
            for port in site.nodes
        )
        config = f"listen http\n  mode http\n  bind 127.0.0.1:{site.port}\n{servers}"
    (folder / "haproxy.cfg").write_text(config)
    return ["-db", "-q", "-f", str(folder / "haproxy.cfg")]


def traefik(site: Site, folder: Path, *, manual: bool) -> list[str]:
    entry: dict = {"address": f"127.0.0.1:{site.port}"}
    balancer: dict = {"servers": [{"url": f"https://localhost:{port}"} for port in site.nodes]}
    router: dict = {"rule": "PathPrefix(`/`)", "service": "gitquorum"}
    routes: dict = {
        "http": {"routers": {"git": router}, "services": {"gitquorum": {"loadBalancer": balancer}}}
    }
    if manual:
        (row,) = re.findall(r"(?m)^\| Traefik \|.*", DEPLOY.read_text())
        of_service, of_entry = map(tomllib.loads, re.findall("`(.*?)`", row))
        balancer |= of_service
        entry["transport"] = of_entry
        router["tls"] = {}
        routes["tls"] = {
            "certificates": [
                {"certFile": f"{site.keys}/cert.pem", "keyFile": f"{site.keys}/tls.pem"}
            ]
        }
    static = {
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
        "log": {"filePath": str(folder / "log")},
        "entryPoints": {"git": entry},
        "serversTransport": {"rootCAs": [f"{site.keys}/ca.pem"]},
        "providers": {"file": {"filename": str(folder / "routes.yml")}},
    }
    (folder / "routes.yml").write_text(json.dumps(routes))
    (folder / "traefik.yml").write_text(json.dumps(static))
    return [f"--configFile={folder}/traefik.yml"]


@contextmanager
def running(program: str, site: Site, folder: Path, *, manual: bool) -> Iterator[None]:
    configure = {"nginx": nginx, "haproxy": haproxy, "traefik": traefik}[Path(program).name]
    with _running(folder, program, *configure(site, folder, manual=manual)):
        wait(lambda: connects("127.0.0.1", site.port), 60, f"{program} listens")
        yield
    wait(lambda: not connects("127.0.0.1", site.port), 60, f"{program} has ended")
