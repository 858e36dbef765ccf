"""Follows ``docs/run/deploy.md`` on three fresh hosts with systemd, then kills, upgrades and rolls
back hosts under load."""

import json
import re
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest

from node import __version__
from tests.containers.deploy_page import LAPTOP, PROJECT, Block, Reader, as_user, blocks
from tests.containers.engine import Engine
from tests.containers.hosts import Host, booted
from tests.support.cluster.deployed_hosts import (
    PATIENCE_S,
    REPOSITORY,
    SERVERS,
    await_copies,
    prepare_laptop,
    push,
    status,
)
from tests.support.cluster.harness import Ran, refs_of
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.container,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("containers"),
    pytest.mark.timeout(1800),
]

NEWER_CHECKOUT = "/root/newer"
NEWER_VERSION = f"{__version__}.post1"
COMMANDS_MAX = 10
PUSHES_MAX = 1000
PAUSE_S = 3
"""The pause between two pushes of a client.
The hosts share a few cores, so more pushes would slow down their builds."""
METRICS_PORT = 3101

_READ_INSPECT_QUEUE = """
import ssl, tomllib, pika
with open("/srv/gitquorum/node.toml", "rb") as file:
    broker = pika.URLParameters(tomllib.load(file)["amqp_url"])
broker.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile="/etc/rabbitmq/cert.pem"), \
broker.host)
with pika.BlockingConnection(broker) as connection:
    channel = connection.channel()
    for _ in range(channel.queue_declare("gitquorum.inspect", passive=True).method.message_count):
        if envelope := channel.basic_get("gitquorum.inspect", auto_ack=True)[2]:
            print(envelope.decode())
"""


@pytest.fixture
def hosts(engine: Engine, systemd_image: str, sources: bytes) -> Iterator[dict[str, Host]]:
    """Three servers and a laptop, each with nothing of gitquorum but a checkout."""
    with booted(engine.token, systemd_image, [*SERVERS, LAPTOP]) as started:
        for host in started.values():
            host.unpack(sources)
        yield started
        print(*(started[name].logs() for name in SERVERS))  # noqa: T201  # pytest shows it with a failure


def test_hosts_that_vote_through_rabbitmq_survive_a_kill_and_an_upgrade_under_load(
    hosts: dict[str, Host], sources: bytes
) -> None:
    reader = set_up(hosts, steps_with_rabbitmq())
    wait(
        lambda: both_voted_through_the_broker(hosts, push(hosts, "git1")),
        PATIENCE_S,
        "a push's votes are in the broker",
    )
    use_ssh(reader)
    for name in SERVERS:
        # From the next start on.
        hosts[name].run(f"sed -i '1i metrics_port = {METRICS_PORT}' /srv/gitquorum/node.toml")
        hosts[name].unpack(sources, NEWER_CHECKOUT)
        hosts[name].run(
            f"""echo '__version__ = "{NEWER_VERSION}"' >> {NEWER_CHECKOUT}/node/__init__.py"""
        )

    with Load(hosts).running() as load:
        with load.disturbing("git1"):
            kill_and_push(hosts, "git1")
            with ThreadPoolExecutor() as pool:
                list(
                    pool.map(
                        partial(check_that_an_upgrade_is_refused, down="node-1"),
                        (hosts["git2"], hosts["git3"]),
                    )
                )
            hosts["git1"].boot()
            await_copies(hosts)
        for name in SERVERS:
            with load.disturbing(name):
                hosts[name].run("make install", cwd=NEWER_CHECKOUT)
                assert running_version(hosts[name]) == NEWER_VERSION
        with load.disturbing("git3"):
            hosts["git3"].run("make rollback", cwd=NEWER_CHECKOUT)
    assert [running_version(hosts[name]) for name in SERVERS] == [
        NEWER_VERSION,
        NEWER_VERSION,
        __version__,
    ]
    load.check()
    wait(lambda: a_push_needs_no_fallback(hosts), PATIENCE_S, "a push uses only the broker")


def test_hosts_without_a_broker_survive_a_kill(hosts: dict[str, Host]) -> None:
    set_up(hosts, blocks("Set up without a broker"))
    assert {node["health"]["broker"]["name"] for node in status(hosts["git1"])["nodes"]} == {
        "direct"
    }
    kill_and_push(hosts, "git1")


# ---------------------------------------------------------------- set-up


def steps_with_rabbitmq() -> list[Block]:
    """The section on RabbitMQ replaces the second step of the set-up without a broker."""
    install, founding, *remaining = blocks("Set up without a broker")
    assert "gitquorum setup --url" in founding.script
    return [install, *blocks("Set up with RabbitMQ"), *remaining]


def set_up(hosts: dict[str, Host], steps: list[Block]) -> Reader:
    """Follows the page's steps up to the first push, and then the commands that the last
    ``setup`` has printed."""
    reader = Reader(hosts)
    laptop = hosts[LAPTOP]
    commands = [command for step in steps for _ in step.machines for command in step.commands]
    assert (
        len([each for each in commands if re.search(r"^(sudo )?(gitquorum|make) ", each)])
        <= COMMANDS_MAX
    )
    assert not [
        each
        for each in commands
        if re.search(r"\b(scp|rsync|sftp|ssh|curl|wget) ", each.replace("--ssh", ""))
    ]

    reader.follow(steps[0])
    hosts["git1"].copy_to(laptop, "opt/gitquorum", "usr/local/bin/gitquorum")  # this saves a build
    prepare_laptop(laptop)
    for step in steps[1:-1]:
        reader.follow(step)
    assert re.search(r"committed on [23]/3", reader.follow(steps[-1]).err)
    await_copies(hosts)
    check_that_private_keys_stayed_at_home(hosts)

    as_user(laptop, reader.latest(r"gitquorum login .*"), stdin=reader.token)
    as_user(
        laptop,
        f"cd $(mktemp -d); {reader.latest(r'git clone .*')}; cmp web/README.md {PROJECT}/README.md",
    )
    return reader


def check_that_private_keys_stayed_at_home(hosts: dict[str, Host]) -> None:
    """Searches the files that each host has gained.
    Finding a host's own keys shows that the search works."""
    keys = {
        (name, file): hosts[name].run(f"sed -n 2p /srv/gitquorum/{file}").out.strip()
        for name in SERVERS
        for file in ("key.pem", "tls.pem")
    }
    for name, host in hosts.items():
        search = (
            "grep -rhoaF --devices=skip --file=- /etc /home /root /srv /tmp /var/lib /var/log "
            "/var/tmp || [ $? = 1 ]"
        )
        found = set(host.run(search, stdin="\n".join(keys.values()).encode()).out.split())
        assert {owner for owner, key in keys.items() if key in found} == {
            owner for owner in keys if owner[0] == name
        }


def use_ssh(reader: Reader) -> None:
    """Clones from the SSH URL that ``setup`` has printed, and pushes to every host."""
    laptop = reader.hosts[LAPTOP]
    url = reader.latest(r"ssh://\S+")
    as_user(laptop, "mkdir -m 700 ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
    as_user(laptop, "gitquorum key add ~/.ssh/id_ed25519.pub --name laptop")
    as_user(laptop, "gitquorum ssh known-hosts >> ~/.ssh/known_hosts")
    as_user(laptop, f"cd $(mktemp -d); git clone {url}; cmp web/README.md {PROJECT}/README.md")
    for name in SERVERS:
        assert (
            "committed on"
            in as_user(laptop, f"git push {re.sub(r'git[0-9]', name, url)} main:ssh/{name}").err
        )


# ---------------------------------------------------------------- the broker


def both_voted_through_the_broker(hosts: dict[str, Host], pushed: Ran) -> bool:
    """Whether the broker's queue of recent messages has the yes votes of git2 and git3 for a push
    through git1."""
    version = int(re.findall(r"version (\d+) committed", pushed.err)[0])
    python = "$(dirname $(readlink -f /opt/gitquorum/bin/gitquorum))/python"
    envelopes = map(
        json.loads,
        hosts["git1"].run(f"{python} -", stdin=_READ_INSPECT_QUEUE.encode()).out.splitlines(),
    )
    letters = [
        (envelope["sender"], letter) for envelope in envelopes for letter in envelope["letters"]
    ]
    votes = [
        (sender, letter["body"])
        for sender, letter in letters
        if letter["kind"] == "gitquorum.vote.v1"
    ]
    wanted = (REPOSITORY, version, "yes")
    voters = {
        sender
        for sender, vote in votes
        if (vote["repository"], vote["position"]["version"], vote["kind"]) == wanted
    }
    return voters == {"node-2", "node-3"}


def a_push_needs_no_fallback(hosts: dict[str, Host]) -> bool:
    """A busy machine makes replies late, and nodes then repeat their requests over HTTP. So one
    push may not be enough."""
    before = fallback_messages(hosts)
    pushed = push(hosts, "git1")
    time.sleep(1)  # A node caches its metrics for this long.
    return fallback_messages(hosts) == before and both_voted_through_the_broker(hosts, pushed)


def fallback_messages(hosts: dict[str, Host]) -> list[str]:
    fetch = (
        "from urllib.request import urlopen; "
        f"print(urlopen('http://127.0.0.1:{METRICS_PORT}/metrics').read().decode())"
    )
    script = f'python3 -c "{fetch}" | grep ^gitquorum_fallback_messages_total'
    return [hosts[name].run(script).out for name in SERVERS]


# ---------------------------------------------------------------- faults and upgrades


def running_version(host: Host) -> str:
    return next(
        node["health"]["version"]
        for node in status(host)["nodes"]
        if node["id"] == SERVERS[host.name]
    )


def kill_and_push(hosts: dict[str, Host], victim: str) -> None:
    hosts[victim].kill()
    for name in SERVERS.keys() - {victim}:
        assert "committed on 2/3" in push(hosts, name).err


def check_that_an_upgrade_is_refused(host: Host, down: str) -> None:
    state = "systemctl show --property=MainPID gitquorum; readlink -f /usr/local/bin/gitquorum"
    before = host.run(state).out
    refused = host.run("make install", cwd=NEWER_CHECKOUT, ok=False)
    assert refused.code != 0
    assert f"another node is down: {down}" in refused.err
    assert host.run(state).out == before


class Load:
    """Clients that push with stock git, one through each host."""

    def __init__(self, hosts: dict[str, Host]) -> None:
        self._hosts = hosts
        self._stop = threading.Event()
        self._disturbed: str | None = None
        self._acknowledged: list[tuple[str, Ran]] = []
        self._unexcused: list[str] = []

    @contextmanager
    def running(self) -> Iterator[Load]:
        with ThreadPoolExecutor(len(SERVERS)) as pool:
            clients = [pool.submit(self._push, name) for name in SERVERS]
            try:
                yield self
            finally:
                self._stop.set()
                for client in clients:
                    client.result()

    @contextmanager
    def disturbing(self, name: str) -> Iterator[None]:
        """Lets pushes through this host fail.
        Afterwards, the host must acknowledge a push again."""
        self._disturbed = name
        begin = len(self._acknowledged)
        yield
        end = len(self._acknowledged)
        assert end > begin, f"no push was acknowledged while {name} was disturbed"
        wait(
            lambda: name in dict(self._acknowledged[end:]),
            PATIENCE_S,
            f"{name} acknowledges a push",
        )
        self._disturbed = None

    def _push(self, name: str) -> None:
        for _ in range(PUSHES_MAX):
            if self._stop.wait(PAUSE_S):
                return
            pushed = push(self._hosts, name, ok=False)
            if pushed.code == 0:
                self._acknowledged.append((name, pushed))
            elif name != self._disturbed:
                self._unexcused.append(
                    f"through {name}, while {self._disturbed} was disturbed: {pushed.err}"
                )

    def check(self) -> None:
        """Reads each host's own disk, because a node could answer a client with a peer's data."""
        assert not self._unexcused
        acknowledged = refs_of("".join(pushed.out for _, pushed in self._acknowledged))
        print(f"{len(acknowledged)} pushes were acknowledged")  # noqa: T201
        await_copies(self._hosts)
        for name in SERVERS:
            git = f"runuser -u gitquorum -- git --git-dir /srv/gitquorum/data/{REPOSITORY}.git"
            script = (
                f"{git} fsck --no-dangling >&2; "
                f"{git} for-each-ref --format='%(objectname)%09%(refname)'"
            )
            stored = self._hosts[name].run(script, cwd="/").out
            assert acknowledged.items() <= refs_of(stored).items()
