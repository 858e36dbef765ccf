"""Builds the network, inside namespaces that have no route to the machine's own.

    clients --- a perfect link to each --- git1 … git5 --- a link each --- router

Faults strike only the links to the router, so a request fails only if a node makes it fail. The
router and the clients each have their own pair of resolvers, at the same two addresses.
"""

import json
import os
import subprocess

from tests.support.cluster.harness import run

HOSTS = (1, 2, 3, 4, 5)
ROUTER = "router"
RESOLVERS = ("198.18.0.1", "198.18.0.2")


def namespace(host):
    """Also the name of the link to the host, at the router and at the clients."""
    return f"git{host}"


def name(host):
    return f"git{host}.test"


def address(host):
    return f"198.18.{host}.2"


def inside(where):
    """Returns the prefix of a command that runs in this namespace. ``None`` is the clients'."""
    return ["ip", "netns", "exec", where] if where else []


def shell(script, where=None, stdin=""):
    return run([*inside(where), "sh", "-ec", script], os.environ, "/", stdin=stdin.encode()).out


def build(folder):
    resolvers = folder / "resolv.conf"
    resolvers.write_text("".join(f"nameserver {each}\n" for each in RESOLVERS))
    shell(f"""
        mount --bind {resolvers} /etc/resolv.conf
        mkdir -p /run/netns
        mount -t tmpfs none /run/netns
        ip netns add {ROUTER}
    """)
    shell("sysctl -q net.ipv4.ip_forward=1", ROUTER)
    for host in HOSTS:
        _connect(host)
    for where in (None, ROUTER):
        _start_resolvers(where, folder)


def received_bytes(where):
    """Counts what the router or the clients have received from all hosts, with IP's headers."""
    links = json.loads(shell("ip -json -statistics link", where))
    wanted = {namespace(host) for host in HOSTS}
    return sum(link["stats64"]["rx"]["bytes"] for link in links if link["ifname"] in wanted)


def _connect(host):
    """``gso_max_segs`` keeps the kernel from joining packets, so faults see their real sizes."""
    own = namespace(host)
    shell(f"""
        ip netns add {own}
        ip link add {own} up netns {ROUTER} type veth peer uplink netns {own}
        ip -n {ROUTER} address add 198.18.{host}.1/24 dev {own}
        ip -n {own} address add {address(host)}/24 dev uplink
        ip -n {own} link set uplink up gso_max_segs 1
        ip -n {own} link set lo up
        ip -n {own} route add default via 198.18.{host}.1 congctl cubic

        ip link add {own} up type veth peer clients netns {own}
        ip address add 198.19.{host}.1/24 dev {own}
        ip -n {own} address add 198.19.{host}.2/24 dev clients
        ip -n {own} link set clients up
        ip route add {address(host)} via 198.19.{host}.2
    """)


def _start_resolvers(where, folder):
    shell("ip link set lo up", where)
    for each in RESOLVERS:
        shell(f"ip address add {each}/32 dev lo", where)
    options = [
        *("--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/"),
        "--bind-interfaces",
        *(f"--listen-address={each}" for each in RESOLVERS),
        *(f"--host-record={name(host)},{address(host)}" for host in HOSTS),
    ]
    with (folder / "dnsmasq.log").open("a") as log:
        subprocess.Popen([*inside(where), "dnsmasq", *options], stdout=log, stderr=log)
