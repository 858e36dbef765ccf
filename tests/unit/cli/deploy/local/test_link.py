"""Tests the options of ``up --regions``, the generated files, and the real link process.
No node is started."""

import os
import socket
from contextlib import closing
from dataclasses import replace

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.command.local import link
from node.cli.command.local.link import Selection
from node.cli.command.local.up import UpOptions, up
from node.cli.deploy.local import brokers, processes, regions
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import BrokerChoice, Home
from node.cli.deploy.local.init import init
from node.cli.deploy.local.link import files_of, start, status
from node.config import Config
from tests.support.cluster.harness import free_port_range
from tests.support.fakes.command_cluster import Recorder


@pytest.fixture
def home(tmp_path):
    made = Home(tmp_path / "cluster")
    init(made, nodes=4, base_port=free_port_range(4), regions={"us": 1, "eu": 2, "asia": 1})
    yield made
    down(made, Recorder())


def cut_directions(state):
    return [
        f"{each['from']}>{each['to']}" for each in state["directions"] if each["state"] == "cut"
    ]


def test_options_have_defaults_and_units():
    assert regions.parse_regions("us,eu,asia:1") == {"us": 3, "eu": 2, "asia": 1}
    assert [regions.parse_delay(text) for text in ("80ms", "0.5s", "0")] == [80, 500, 0]
    assert [regions.parse_bandwidth(text) for text in ("100Mbit", "1.5gbit/s", "unlimited")] == [
        10**8,
        15 * 10**8,
        0,
    ]


@pytest.mark.parametrize(
    ("options", "words"),
    [
        *(
            ({"regions": text}, "is not a region")
            for text in ("", "us,", "us,EU", "us,eu:x", "us,eu:-1")
        ),
        ({"regions": "us"}, "at least two regions"),
        ({"regions": "us,us"}, "names us twice"),
        ({"regions": "us,eu:0"}, "at least one node"),
        ({"regions": "us,eu:99"}, "at most 30 nodes"),
        ({"regions": "us,eu", "nodes": 3}, "set its size with --regions"),
        ({"regions": "us,eu", "broker": "amqps://127.0.0.1/"}, "a single amqp:// URL"),
        *(
            ({"regions": "us,eu", "delay": text}, "such as 80ms")
            for text in ("80", "-1ms", "11s", "nanms")
        ),
        *(
            ({"regions": "us,eu", "bandwidth": text}, "such as 100Mbit")
            for text in ("100", "100MB", "1kbit")
        ),
        ({"delay": "80ms"}, "need a cluster with regions"),
    ],
)
def test_a_wrong_option_is_explained_and_no_file_is_created(tmp_path, options, words):
    with pytest.raises(CommandError, match=words) as raised:
        up(Home(tmp_path / "new"), UpOptions(**options), Recorder())
    assert raised.value.code is Exit.USAGE
    assert not any(tmp_path.iterdir())


def test_an_existing_cluster_keeps_its_regions(home):
    with pytest.raises(CommandError, match="has the regions us:1,eu:2,asia:1"):
        up(home, UpOptions(regions="us,eu"), Recorder())
    with pytest.raises(CommandError, match="cannot grow"):
        up(home, UpOptions(nodes=6), Recorder())


def test_cross_region_addresses_are_routed_through_the_link(home):
    cluster = replace(home.load(), broker=BrokerChoice("local", "local", 5672))
    brokers.configure(home, cluster, cluster.broker)
    first, second = (Config.from_file(node.config) for node in cluster.nodes[:2])
    hosts = [member.url.removeprefix("http://").partition(":")[0] for member in second.members]
    assert hosts == ["127.0.2.2", "127.0.0.1", "127.0.0.1", "127.0.2.2"]
    assert "@127.0.2.2:" in second.amqp_url
    assert second.existing_cluster is True
    assert second.access_max_age_s == 86_400
    assert [member.id for member in first.members] == ["node-1"]
    assert "@127.0.0.1:5672/" in first.amqp_url


def test_the_link_process_forwards_traffic_unless_the_link_is_cut(home):
    cluster = home.load()
    output = Recorder()
    far = (regions.link_host(cluster, "eu"), cluster.nodes[0].port)
    assert start(home, cluster)
    assert not start(home, cluster)
    assert cut_directions(link.set_cut(home, Selection("eu"), output, cut=True)) == [
        "us>eu",
        "eu>us",
        "eu>asia",
        "asia>eu",
    ]
    assert cut_directions(link.set_cut(home, Selection(source="eu"), output, cut=False)) == [
        "us>eu",
        "asia>eu",
    ]
    if os.geteuid() == 0:  # some kernels let only root attach the filter that drops packets
        with pytest.raises(TimeoutError):
            socket.create_connection(far, timeout=0.2)
    assert start(home, cluster)
    with (
        socket.create_server(("127.0.0.1", far[1])) as server,
        socket.create_connection(far) as client,
    ):
        client.sendall(b"hello")
        with closing(server.accept()[0]) as accepted:
            assert accepted.recv(5) == b"hello"
    assert down(home, output, purge=True)["link"] == "stopped"
    assert not home.folder.exists()


def test_a_port_in_use_is_reported(home):
    cluster = home.load()
    address = (regions.link_host(cluster, "eu"), cluster.nodes[0].port)
    with (
        socket.create_server(address),
        pytest.raises(CommandError, match=f"exited: .*in use.*{address[1]}"),
    ):
        start(home, cluster)
    assert processes.running(files_of(home)) is None


@pytest.mark.parametrize(
    ("selection", "words", "code"),
    [
        (Selection("mars"), "no region 'mars'; the regions are: us, eu, asia", Exit.NOT_FOUND),
        (Selection("eu", source="us"), "but not both", Exit.USAGE),
        (Selection(source="us", destination="us"), "the same region", Exit.USAGE),
        (Selection(), "the link is not running", Exit.UNAVAILABLE),
    ],
)
def test_an_invalid_request_to_cut_the_link_is_explained(home, selection, words, code):
    with pytest.raises(CommandError, match=words) as raised:
        link.set_cut(home, selection, Recorder(), cut=True)
    assert raised.value.code is code
    assert not files_of(home).settings().cut


def test_a_cluster_without_regions_has_no_link(tmp_path):
    home = Home(tmp_path / "plain")
    init(home)
    assert status(home, home.load()) is None
    with pytest.raises(CommandError, match="has no link"):
        link.show(home, Recorder())
