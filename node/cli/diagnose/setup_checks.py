"""The checks that precede a new node's set-up.
They change nothing on this machine, and do not use the invitation."""

import errno
import os
import shlex
import socket
import ssl
import time
from contextlib import closing, suppress
from dataclasses import replace
from email.utils import parsedate_to_datetime
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import unquote, urlsplit

from broker.check import BrokerUnfit, Obstacle, check_broker
from broker.connection import address_of, split
from node.cli.client.connection.urls import is_loopback
from node.cli.client.rest import Connection, NodeSilent
from node.cli.deploy.local import sockets
from node.cli.deploy.machine_node import system_path
from node.cli.deploy.machines import PROGRAM, UNITS, listen_host
from node.cli.deploy.setup import service
from node.cli.deploy.setup.plan import Founding, Joining, Plan
from node.cli.deploy.setup.saved_services import saved_broker, saved_services
from node.cli.diagnose.doctor import disks, machine
from node.common.crypto.invitations import SKEW_S_MAX
from node.common.net.listeners import open_listener
from node.common.net.tls import trusting_only
from node.service.checks import clocks
from node.service.checks.check import Check

TIMEOUT_S = 5.0
SYNCHRONIZE = "timedatectl set-ntp true (on Debian, after: apt-get install systemd-timesyncd)"


def check_machine(
    folder: Path, plan: Plan, *, had_node: bool = False, dry_run: bool = False
) -> list[Check]:
    """``had_node`` is true if the machine's earlier node is put aside. Its unit stays."""
    found = [each for each in machine.environment() if each.state != "ok"] + _installation(had_node)
    found += _address(plan) if plan.url else []
    found += _inviter(plan) if isinstance(plan, Joining) else [_clock()]
    found.append(disks.writable(folder / "data" if (folder / "data").is_dir() else folder))
    if isinstance(plan, Founding) and plan.broker:
        tls = trusting_only(plan.broker_ca.decode()) if plan.broker_ca else None
        found += [_broker(url, plan, tls) for url in split(plan.broker)]
    elif isinstance(plan, Founding) and plan.shared and not had_node:
        found += saved_broker(plan.shared, plan.node_id)
    if isinstance(plan, Founding) and plan.shared:
        found += saved_services(plan.shared.settings, folder, dry_run=dry_run)
    return found


def _installation(had_node: bool) -> list[Check]:
    found = []
    program = system_path(PROGRAM)
    if not os.access(program, os.X_OK):
        found.append(
            Check("program", "problem", f"{program} is missing", "in the checkout: make install")
        )
    if not (system_path(UNITS).is_dir() and service.ask("systemctl", "show", "--property=Version")):
        found.append(
            Check(
                "systemd",
                "problem",
                "systemd is not running",
                "see: gitquorum manual run/deploy#containers",
            )
        )
    unit = None if had_node else service.existing_unit()
    if unit:
        fix = "mount its folder; if that node is gone for good, add --force"
        found.append(
            Check("systemd", "problem", f"{unit} exists, so this machine has had a node", fix)
        )
    return found


def _address(plan: Plan) -> list[Check]:
    parts = urlsplit(plan.url)
    listen = listen_host(plan.url)
    host = parts.hostname or ""
    port = parts.port or (443 if parts.scheme == "https" else 80)
    joins = isinstance(plan, Joining)
    ports = [_port(listen, port)]
    if plan.ssh_port:  # the holder may be sshd, which the operator must not be told to stop
        advice = "move that program to another port: the cluster uses this one for SSH"
        ports.append(
            _port(listen, plan.ssh_port, advice if joins else "choose another port with --ssh-port")
        )
    name = _name(host, listen, port if ports[0].state == "ok" else 0)
    if joins and name.state == "problem":
        name = replace(
            name,
            fix=(
                f"this invitation is for {host}, so run it there. If that is this machine, "
                f"{name.fix}"
            ),
        )
    return [name, *ports]


def _port(address: str, port: int, advice: str = "") -> Check:
    try:
        open_listener(address, port).close()
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            return Check(
                "port",
                "problem",
                f"cannot listen on port {port} of {address}: {error.strerror}",
                "ip address",
            )
        detail, _, fix = sockets.who_holds(port).rpartition("; ")
        process = sockets.holder(port)
        unit = service.unit_of(process) if process else None
        if unit:
            fix = f"stop it with: systemctl disable --now {shlex.quote(unit)}"
        return Check(
            "port", "problem", detail, advice or f"use another port in the node's URL, or {fix}"
        )
    return Check("port", "ok", f"{port} is free")


def _name(host: str, listen: str, port: int) -> Check:
    """Checks that a connection to the name arrives on this machine.
    Comparing addresses would fail behind NAT."""
    fix = f"point {host} at an address of this machine, in DNS or in /etc/hosts on every machine"
    try:
        addresses = sorted(
            {str(each[4][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}
        )
    except OSError as error:
        return Check("name", "problem", f"{host} does not resolve: {error.strerror}", fix)
    resolves = f"{host} resolves to {', '.join(addresses)}"
    if port and not _arrives_here(host, listen, port):
        fix += f"; behind NAT, add this line to /etc/hosts here: 127.0.0.1 {host}"
        return Check(
            "name", "problem", f"{resolves}, but port {port} there is not this machine's", fix
        )
    if all(ip_address(each).is_loopback for each in addresses) and not is_loopback(f"//{host}"):
        return Check(
            "name",
            "note",
            f"{resolves} here",
            "make sure that other machines resolve it to this one",
        )
    return Check("name", "ok", resolves)


def _arrives_here(host: str, listen: str, port: int) -> bool:
    with (
        suppress(OSError),
        open_listener(listen, port) as listener,
        socket.create_connection((host, port), TIMEOUT_S),
    ):
        listener.settimeout(1.0)
        listener.accept()[0].close()
        return True
    return False


def _clock() -> Check:
    (found,) = machine.clock_set()
    if (
        found.state == "ok"
        and service.ask("timedatectl", "show", "--property=NTPSynchronized", "--value") == "no"
    ):
        return Check("clock", "note", f"{found.detail}, but not synchronized", SYNCHRONIZE)
    return found


def _inviter(plan: Joining) -> list[Check]:
    """Compares the clocks, and checks the invitation's age.
    The answer is not signed, but the inviter checks both again."""
    url = plan.invitation.inviter_url
    expires_at_s = plan.invitation.expires_at_s
    try:
        with (
            closing(Connection(url, TIMEOUT_S, verify=False)) as connection,
            connection.request("GET", "/livez", {}) as answer,
        ):
            now_s = parsedate_to_datetime(answer.headers.get("Date", "")).timestamp()
    except (NodeSilent, ValueError) as error:
        detail = (
            str(error) if isinstance(error, NodeSilent) else f"no gitquorum node answers at {url}"
        )
        return [
            Check(
                "cluster",
                "problem",
                detail,
                "check DNS and the firewall, and on that machine: gitquorum doctor",
            )
        ]
    found = [Check("cluster", "ok", f"{url} answers")]
    if expires_at_s and now_s > expires_at_s:
        again = f"on a node of the cluster: gitquorum node add {plan.node_id} --url {plan.url}"
        again += f", or if this machine replaces a lost one: gitquorum node replace {plan.node_id}"
        found.append(Check("invitation", "problem", "it has expired", again))
    skew_s = abs(time.time() - now_s)
    if skew_s <= clocks.SKEW_S_MAX:
        return [*found, _clock()]
    detail = f"it differs from that of {url} by {skew_s:,.0f} s"
    return [
        *found,
        Check(
            "clock",
            "problem" if skew_s > SKEW_S_MAX else "note",
            detail,
            f"on both machines: {SYNCHRONIZE}",
        ),
    ]


def _broker(url: str, plan: Founding, tls: ssl.SSLContext | None) -> Check:
    parts = urlsplit(url)
    user = unquote(parts.username or "")
    vhost = unquote(parts.path[1:]) or "/"
    permit = shlex.join(("rabbitmqctl", "set_permissions", "-p", vhost, user, *["^gitquorum"] * 3))
    fixes = {
        Obstacle.CONNECTION: (
            "check the name, the firewall, and on the broker: rabbitmq-diagnostics listeners"
        ),
        Obstacle.CERTIFICATE: (
            "use a name that its certificate covers, and name a private CA with --broker-ca FILE"
        ),
        Obstacle.PASSWORD: "check the password, and on the broker: rabbitmqctl list_users",
        Obstacle.VHOST: f"on the broker: rabbitmqctl add_vhost {shlex.quote(vhost)}; {permit}",
        Obstacle.PERMISSIONS: f"on the broker: {permit}",
        Obstacle.IN_USE: (
            "give this cluster a vhost of its own, or join the other cluster with --join"
        ),
    }
    try:
        check_broker(url, plan.node_id, tls)
    except BrokerUnfit as error:
        return Check("broker", "problem", f"{address_of(url)}: {error}", fixes[error.obstacle])
    return Check("broker", "ok", f"{user} may use {address_of(url)}")
