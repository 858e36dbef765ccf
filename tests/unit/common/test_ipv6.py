"""IPv6 addresses are accepted wherever a host is, and are written in the form that their reader
expects."""

import socket

import pytest

from broker.connection import address_of
from node.cli.deploy.machines import listen_host
from node.cli.deploy.observability.receiver import receiver_of
from node.common.net.listeners import open_listener
from node.common.text.hosts import is_loopback_host, network_of
from tests.support.fakes.service import make_config


@pytest.mark.parametrize("has_ipv6", [True, False])
def test_a_listener_on_all_addresses_serves_ipv4_with_or_without_ipv6(monkeypatch, has_ipv6):
    asked = []
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: has_ipv6)
    monkeypatch.setattr(
        socket,
        "create_server",
        lambda address, **how: asked.append((address[0], how.get("dualstack_ipv6"))),
    )
    open_listener("::", 3001)
    assert asked == [("::", True) if has_ipv6 else ("0.0.0.0", None)]


def test_settings_take_ipv6_addresses_with_or_without_brackets(tmp_path):
    given = {
        "host": "[::1]",
        "host_names": ["[FD00:0::2]", "fd00::3"],
        "public_url": "https://[fd00::1]",
        "ssh_port": 22,
    }
    config = make_config(tmp_path, access="tokens", **given)
    assert config.host == "::1"
    assert config.host_names == ("fd00::2", "fd00::3")
    assert config.ssh_url == "ssh://git@[fd00::1]"
    assert {"fd00::1", "fd00::2"} < config.hosts


def test_commands_take_and_write_ipv6_addresses():
    assert [listen_host(f"https://{host}") for host in ("[fd00::1]", "[::1]", "192.0.2.1")] == [
        "::",
        "::1",
        "0.0.0.0",
    ]
    assert address_of("amqps://node:secret@[fd00::1]/git") == "[fd00::1]:5671/git"
    mail = receiver_of("ops@example.org", "[::1]:25", None)
    assert mail.settings["smarthost"] == "[::1]:25"
    assert mail.is_local is True


def test_an_ipv4_client_of_a_socket_for_both_families_counts_as_ipv4():
    assert network_of("::ffff:192.0.2.7") == "192.0.2.7"
    assert is_loopback_host("::ffff:127.0.0.1")
