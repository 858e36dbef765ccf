"""Chooses the settings and key files that the inviting node passes to a new node."""

from collections.abc import Iterable
from typing import Any
from urllib.parse import unquote, urlsplit

from node.common.crypto.broker_tls import BROKER_CA, broker_ca
from node.common.crypto.certificates import OTHER_CA, issued_by_cluster
from node.common.crypto.hook_keys import successor_of
from node.common.crypto.invitations import Welcome
from node.config import Config, Member

OWN = {
    "node_id",
    "members",
    "host",
    "port",
    "ssh_host",
    "public_url",
    "public_ssh",
    "fault_points",
    "replicas",
    "cores",
    "memory_bytes",
    "data_dir",
    "private_key",
    "hook_key",
    "ssh_host_keys",
    "tls_certificate",
    "tls_key",
    "amqp_ca",
}
"""Settings that a new node does not inherit.
All others are copied, so that every node enforces the same limits and hooks."""


def welcome(config: Config, members: Iterable[Member]) -> Welcome:
    """Collects the settings and key files for a new node from disk.
    Raises ``OSError`` and ``KeyRefused``."""
    settings: dict[str, Any] = config.model_dump(
        mode="json", exclude=OWN, exclude_defaults=True, exclude_none=True
    )
    settings |= {"cluster": config.cluster, "access": config.access}
    # A public URL with one of these hosts names the whole cluster.
    if config.public_url and urlsplit(config.public_url).hostname in config.host_names:
        settings["public_url"] = config.public_url
    settings["members"] = [each.model_dump(mode="json", exclude_defaults=True) for each in members]
    paths = {
        "hook.key": config.hook_key,
        "hook.key.next": successor_of(config.hook_key),
        "ssh.key": config.ssh_host_keys,
    }
    if config.tls_certificate is not None:
        settings |= {"tls_certificate": "cert.pem", "tls_key": "tls.pem"}
        authority = config.tls_certificate.with_name("ca.pem")
        # An operator's own CA key is never shared.
        if authority.exists() and issued_by_cluster(authority.read_bytes()):
            paths |= {name: config.tls_certificate.with_name(name) for name in ("ca.pem", "ca.key")}
    if config.amqp_url:
        settings["amqp_url"] = ",".join(
            _shareable(url.strip(), config.me) for url in config.amqp_url.split(",")
        )
    files = {name: path.read_bytes() for name, path in paths.items() if path.exists()}
    if config.amqp_ca is not None:
        files[BROKER_CA] = broker_ca(config.amqp_ca)
        settings["amqp_ca"] = BROKER_CA
    certificate = config.tls_certificate
    from_other_ca = bool(certificate and not issued_by_cluster(certificate.read_bytes()))
    awaits_one = bool(certificate and certificate.with_name(OTHER_CA).exists())
    return Welcome(settings, files, from_other_ca or awaits_one)


def shares_host(url: str, others: Iterable[str]) -> bool:
    """Whether another node runs on the same host.
    A new node then cannot inherit the ports for SSH and metrics."""
    return any(urlsplit(each).hostname == urlsplit(url).hostname for each in others)


def _shareable(url: str, me: str) -> str:
    """Replaces the broker credentials with a placeholder if the broker account is specific to this
    node."""
    parts = urlsplit(url)
    if unquote(parts.username or "") != me:
        return url
    return parts._replace(netloc=f"{OWN_USER}@{parts.netloc.rpartition('@')[2]}").geturl()


OWN_USER = "USER:PASSWORD"
