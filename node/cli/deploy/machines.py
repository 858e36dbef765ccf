"""``gitquorum init --url``: makes a folder for each machine of a cluster, with its node's key,
configuration and systemd unit.

    git1.example.org/        mode 0700
      .gitignore             keeps the folder out of a surrounding Git repository
      node.toml              its configuration, which names all nodes
      key.pem                its private key
      hook.key  ssh.key      the webhook key and the SSH host keys, the same in all folders
      gitquorum.service      a systemd unit, which root installs outside the folder
      cert.pem  tls.pem      its TLS certificate and key, which the user may replace
      ca.pem  ca.key         the authority that issued them, the same in all folders

It writes to the current folder and overwrites nothing, except the folders of a run that was
interrupted.
"""

import os
import shlex
import shutil
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy import authority
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.init import NODES_MAX, check_name
from node.cli.deploy.local.settings_file import NEW_CLUSTER, settings_toml
from node.common.crypto.keys import write_private
from node.common.net.listeners import ALL, ALL_IPV4
from node.common.platform.installation import NODE_FOLDER
from node.config import Member
from node.storage.files import write_private_text
from node.storage.gitignore import ignore_folder

PROGRAM = "/opt/gitquorum/bin/gitquorum"
UNIT_FILE = "gitquorum.service"
UNITS = "/etc/systemd/system"
NEEDRESTART = "/etc/needrestart/conf.d/gitquorum.conf"
NO_RESTART = "$nrconf{override_rc}{qr(^gitquorum)} = 0;"
"""Unattended upgrades run at about the same time on all machines, and needrestart would restart
every node."""
UNFINISHED = ".gitquorum-init-unfinished"
"""The name of a marker file.
The file exists while the node folders are being written, and lists those folders."""


def init_machines(
    parent: Path, urls: Sequence[str], name: str, reporter: Reporter
) -> dict[str, list[str]]:
    """Makes the folders in ``parent``, and prints what to do next.

    Raises:
        CommandError: USAGE for invalid URLs; FAILED if a folder exists.
    """
    check_name(name)
    folders = [parent / folder for folder in _folders(urls)]
    names = [folder.name for folder in folders]
    marker = parent / UNFINISHED
    unfinished = marker.read_text().split() if marker.exists() else []
    existing = [folder for folder in folders if folder.exists()]
    for folder in existing:
        if folder.name not in unfinished or (folder / "data").exists():
            raise CommandError(
                f"{folder} exists and may hold a node's key and data; "
                "run this command in another folder"
            )
    write_private_text(marker, "\n".join(names))
    for folder in existing:
        shutil.rmtree(folder)
    nodes = [f"node-{number}" for number in range(1, len(urls) + 1)]
    keys = []
    for folder in folders:
        folder.mkdir(mode=0o700)
        ignore_folder(folder)
        keys.append(write_private(folder / "key.pem"))
    shared_keys.complete(folders)
    authority.create(*folders)
    members = [
        Member(id=node, url=url, public_keys=(key,))
        for node, url, key in zip(nodes, urls, keys, strict=True)
    ]
    for folder, member in zip(folders, members, strict=True):
        write_node(folder, member, members, name, {}, "gitquorum init --url")
    marker.unlink()
    reporter.progress(f"made {', '.join(names)}: each has the private key of one node")
    reporter.progress("next: copy them to their machines; see: gitquorum manual run/deploy")
    return {"made": names}


def write_node(
    folder: Path,
    me: Member,
    members: Sequence[Member],
    cluster: str,
    settings: Mapping[str, Any],
    made_by: str,
) -> None:
    """Completes a founder's folder, which already has its keys and the CA. ``node.toml`` is written
    last."""
    authority.issue(folder, [urlsplit(me.url).hostname or ""])
    write_private_text(
        folder / UNIT_FILE, UNIT.format(url=me.url, place=NODE_FOLDER, program=PROGRAM)
    )
    complete = {
        "node_id": me.id,
        "cluster": cluster,
        "host": listen_host(me.url),
        "port": urlsplit(me.url).port or 443,
        **settings,
        "data_dir": "data",
        "private_key": "key.pem",
        "tls_certificate": "cert.pem",
        "tls_key": "tls.pem",
        "mutual_tls": "strict",
        "access": "tokens",
        **NEW_CLUSTER,
        "members": [
            {"id": each.id, "url": each.url, "public_keys": each.public_keys} for each in members
        ],
    }
    ssh_hint = "ssh_port = 3021  # turns on git over SSH; see: gitquorum manual use/git"
    remark = "" if "ssh_port" in settings else ssh_hint
    write_private_text(folder / "node.toml", settings_toml(complete, made_by, remark=remark))


def _folders(urls: Sequence[str]) -> list[str]:
    """Returns the folder names: each is a host name, with the port added if that host has several
    nodes."""
    parts = [urlsplit(Member(id="node-1", url=url, public_keys=("",)).url) for url in urls]
    for url, part in zip(urls, parts, strict=True):
        if part.scheme != "https" or part.path:
            raise CommandError(
                f"invalid --url {url}: must be an https URL without a path, "
                "such as https://git1.example.org",
                Exit.USAGE,
            )
    if len(urls) > NODES_MAX or len({part.netloc for part in parts}) < len(urls):
        raise CommandError(
            f"give one --url for each machine, for at most {NODES_MAX} machines", Exit.USAGE
        )
    hosts = [part.hostname or "" for part in parts]
    return [
        host if hosts.count(host) == 1 else f"{host}-{part.port or 443}"
        for host, part in zip(hosts, parts, strict=True)
    ]


def listen_host(url: str) -> str:
    """Returns the address that a node listens on: all interfaces, unless its URL has a loopback
    address. IPv6 is served only if the URL's host has such an address, because a firewall may cover
    only IPv4 elsewhere."""
    host = urlsplit(url).hostname or ""
    with suppress(ValueError):  # raised if the host is not an IP address
        if ip_address(host).is_loopback:
            return host
    with suppress(OSError):
        socket.getaddrinfo(host, None, socket.AF_INET6)
        return ALL
    return ALL_IPV4


def make_node_folder(folder: Path, reporter: Reporter) -> None:
    """Ensures that the current user can write to a joining node's folder.
    Raises ``CommandError``."""
    quoted = shlex.quote(str(folder))
    with suppress(PermissionError):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not os.access(folder, os.W_OK | os.X_OK):
        create = f"install -d -o {os.geteuid()} -g {os.getegid()} -m 700 {quoted}"
        raise CommandError(
            f"this user cannot write {folder}; run the following as root, then try again: {create}"
        )
    owner = folder.stat().st_uid
    if owner != os.geteuid():
        reporter.warning(
            f"{folder} belongs to another user. If the node runs as that user, first run: "
            f"chown -R {owner} {quoted}"
        )


def start_commands(folder: Path) -> list[str]:
    """Returns the root commands to start the node.
    They copy the unit file; ``systemctl enable PATH`` would only link it."""
    return [
        f"install -m 644 {shlex.quote(str(folder / UNIT_FILE))} {UNITS}/",
        "systemctl enable --now gitquorum",
    ]


UNIT = """\
# Root must own the unit that systemd reads, because whoever can write it can become root. \
Install a copy:
#   install -m 644 gitquorum.service /etc/systemd/system/
[Unit]
Description=gitquorum ({url})
Wants=network-online.target
After=network-online.target

[Service]
User=gitquorum
ExecStart={program} serve --config {place}/node.toml
Restart=always
RestartSec=2
# The program exits with 78 if its Python is gone, which only make install repairs.
RestartPreventExitStatus=78
# Only the node gets SIGTERM, so that the git processes of running requests can finish.
KillMode=mixed
TimeoutStopSec=30
# If the kernel kills a git process for lack of memory, only that request fails.
OOMPolicy=continue
LimitNOFILE=8192
# For port 443.
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
ReadWritePaths={place}

[Install]
WantedBy=multi-user.target
"""
"""``TimeoutStopSec`` is longer than a node needs to finish running requests (10 s) and close its
journal."""
