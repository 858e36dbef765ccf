"""The settings of a node's addresses, and of TLS and SSH."""

import re
from ipaddress import IPv6Network, ip_network
from pathlib import Path
from typing import Literal

from pydantic import (
    Field,
    field_validator,
)

from node.common.text.hosts import canonical_host, is_ipv6
from node.config.section import Section
from node.config.urls import ListenAddress, OptionalUrl

_SSH_URL = re.compile(
    r"ssh://(?:[\w.-]+@)?(?:[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::([0-9]{1,5}))?/?", re.ASCII
)


class NetworkSettings(Section, title="Network"):
    host: ListenAddress = Field(
        default="127.0.0.1", description="Address to listen on. :: serves IPv6 and IPv4."
    )
    port: int = Field(default=3001, ge=1, le=65_535, description="Port to listen on.")
    public_url: OptionalUrl = Field(
        default=None,
        description=(
            "URL that clients use for this node, if it differs from the one in members (a "
            "container's port, a proxy). Other nodes do not use it."
        ),
    )
    host_names: tuple[str, ...] = Field(
        default=(),
        description=(
            "Other host names that clients use for this node, "
            "besides those in members and public_url."
        ),
    )
    original_urls: tuple[str, ...] = Field(
        default=(),
        description=(
            "Values of public_url, bundle_url and otlp_url that setup --restore took from the "
            "backup. The node does not use them until gitquorum take-over."
        ),
    )
    trusted_proxies: tuple[str, ...] = Field(
        default=(),
        description=(
            "Addresses and networks that may name a client's address "
            "(docs/run/deploy.md#client-addresses)."
        ),
    )
    tls_certificate: Path | None = Field(
        default=None,
        description=(
            "File with this node's TLS certificate chain (PEM). "
            "Clients and peers then use https://. A changed file is reloaded without a restart."
        ),
    )
    tls_key: Path | None = Field(
        default=None,
        description="File with the private key of tls_certificate (PEM, not encrypted).",
    )
    mutual_tls: Literal["off", "permissive", "strict"] = Field(
        default="off",
        description=(
            "Mutual TLS between nodes, pinned to their keys. permissive: this node connects that "
            "way. strict: it also refuses nodes that do not. init --url sets strict."
        ),
    )
    ssh_port: int | None = Field(
        default=None,
        ge=1,
        le=65_535,
        description="Port for git over SSH (docs/use/git.md). Off if unset, or with open access.",
    )
    ssh_host: ListenAddress | None = Field(
        default=None, description="Address on which ssh_port listens. Unset: host."
    )
    public_ssh: str | None = Field(
        default=None,
        description=(
            "Address that clients use for SSH, as ssh://git@git.example.org:3021. Unset: "
            "the host of public_url, and ssh_port."
        ),
    )
    ssh_host_keys: Path = Field(
        default=Path("ssh.key"),
        description=(
            "File with the cluster's SSH host keys; init makes it. The same on all nodes. "
            "A changed file is read again without a restart."
        ),
    )
    pages: bool = Field(default=True, description="Enables the web UI (docs/use/web-ui.md).")
    plaintext: bool = Field(
        default=False,
        description="Allows connections to other machines without TLS. For a private network only.",
    )

    @field_validator("host_names")
    @classmethod
    def _host_names(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for name in value:
            if not re.fullmatch(r"([\w-]{1,63}\.)*[\w-]{1,63}", name) and not is_ipv6(name):
                raise ValueError(f"{name!r} is not a host name like git.example.org")
        return tuple(map(canonical_host, value))

    @field_validator("trusted_proxies")
    @classmethod
    def _proxies(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for entry in value:
            try:
                network = ip_network(entry)
            except ValueError:
                raise ValueError(
                    f"{entry!r} is not an address like 10.0.0.5, or a network like 10.0.0.0/24"
                ) from None
            if network.prefixlen == 0:
                raise ValueError(
                    f"{entry} would let every client claim any address: list only the proxies"
                )
            if isinstance(network, IPv6Network) and network.network_address.ipv4_mapped:
                raise ValueError(f"write {entry} as an IPv4 address or network")
        return value

    @field_validator("public_ssh")
    @classmethod
    def _ssh(cls, value: str | None) -> str | None:
        found = _SSH_URL.fullmatch(value or "")
        if value and not (found and 0 < int(found[1] or 22) < 65_536):
            raise ValueError(
                f"{value!r} is not an address like ssh://git@git.example.org or "
                "ssh://git@git.example.org:3021"
            )
        return value.rstrip("/") if value else None
