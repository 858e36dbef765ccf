"""Combines the sections, reads them from a file and the environment, and checks that they agree."""

import os
from collections.abc import Callable, Hashable, Iterator
from functools import cached_property, lru_cache
from pathlib import Path
from typing import ClassVar, Self, override
from urllib.parse import urlsplit

from pydantic import (
    PrivateAttr,
    model_validator,
)
from pydantic_settings import (
    BaseSettings,
    PydanticBaseSettingsSource,
    SettingsConfigDict,
    TomlConfigSettingsSource,
)

from node.common.text.files import read_toml
from node.common.text.hosts import is_loopback_host, url_host
from node.config.access import AccessSettings
from node.config.errors import TlsMissing
from node.config.identity import NodeSettings
from node.config.large_files import LargeFileSettings
from node.config.limits import LimitSettings
from node.config.maintenance import MaintenanceSettings
from node.config.monitoring import MonitoringSettings
from node.config.network import NetworkSettings
from node.config.replication import ReplicationSettings
from node.config.testing import TestingSettings
from node.migrations.settings import without_retired
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet, quorum
from node.protocol.timing import Timing

PATHS = (
    "data_dir",
    "private_key",
    "pre_receive",
    "tls_certificate",
    "tls_key",
    "hook_key",
    "ssh_host_keys",
    "amqp_ca",
    "lfs_credentials_file",
)
"""Settings whose paths are relative to the folder of the configuration file."""


class Config(
    # Pydantic lists the fields of the last base first.
    TestingSettings,
    MonitoringSettings,
    LargeFileSettings,
    MaintenanceSettings,
    LimitSettings,
    AccessSettings,
    ReplicationSettings,
    NetworkSettings,
    NodeSettings,
    BaseSettings,
):
    """A node's settings."""

    model_config = SettingsConfigDict(
        title=None,
        defer_build=False,
        frozen=True,
        extra="forbid",
        env_prefix="GITQUORUM_",
        env_nested_delimiter="__",
        hide_input_in_errors=True,  # amqp_url holds a password
    )

    needs_secrets: ClassVar[bool] = True
    _has_taken_over: Callable[[], bool] | None = PrivateAttr(default=None)

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Arguments take precedence over the environment, which takes precedence over the TOML file
        given to ``from_file``."""
        path = settings_cls.model_config.get("toml_file")
        # Pydantic's reader accepts only plain UTF-8.
        source = TomlConfigSettingsSource(settings_cls, toml_file=None)
        source.init_kwargs = read_toml(path) if isinstance(path, Path) else {}
        return (init_settings, env_settings, source)

    @classmethod
    def from_file(cls, path: Path) -> Config:
        """Read ``path``; the environment overrides it. Relative paths in it are relative to its
        folder.

        Raises:
            ValueError: (pydantic's ``ValidationError``) with a sentence for every setting that is
                wrong.
            OSError: if it cannot be read.
        """

        class _FromFile(cls):  # type: ignore[valid-type, misc]
            model_config = SettingsConfigDict(toml_file=path)

        if not path.is_file():
            raise FileNotFoundError(f"{path} does not exist; make one with: gitquorum init")
        config = _FromFile()
        folder = path.resolve().parent
        paths = {
            name: folder / path for name in PATHS if (path := getattr(config, name)) is not None
        }
        return cls(**{**config.model_dump(exclude_unset=True), **paths})

    @property
    def uses_hook_key(self) -> bool:
        return bool(self.hook_targets or self.mirror_targets)

    @model_validator(mode="before")
    @classmethod
    def _current(cls, settings: dict[str, object]) -> dict[str, object]:
        return without_retired(settings)

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        ids = [member.id for member in self.members]
        if self.node_id not in ids:
            raise ValueError(
                f"node_id {self.node_id!r} is not one of the members ({', '.join(ids) or 'none'})"
            )
        if len(set(ids)) != len(ids):
            raise ValueError("two members share an id")
        names = {issuer.name for issuer in self.issuers}
        urls = {issuer.url for issuer in self.issuers}
        if min(len(names), len(urls)) < len(self.issuers):
            raise ValueError("two issuers share a name or a URL")
        quorum(len(ids), self.quorum)
        if self.transport == "amqp" and not self.amqp_url and self.needs_secrets:
            raise ValueError("transport is amqp, but amqp_url is not set")
        if self.smtp_url and not self.mail_from and self.needs_secrets:
            raise ValueError("smtp_url needs mail_from, such as git@example.org")
        if (self.tls_certificate is None) != (self.tls_key is None):
            raise ValueError(
                "tls_certificate and tls_key must be set together: set both or neither"
            )
        if self.mutual_tls != "off" and not (
            self.tls_key and all(each.url.startswith("https:") for each in self.members)
        ):
            raise ValueError(
                "mutual_tls needs tls_certificate and https:// URLs; "
                'if a proxy or mesh terminates TLS, set it to "off"'
            )
        elsewhere = list(self._reached_from_elsewhere())
        if self.access == "open" and elsewhere and not self.open_to_network:
            raise ValueError(
                f'access = "open" disables all access checks, but {elsewhere[0][0]} is not a local '
                'address: set access = "tokens", or accept the risk with open_to_network = true'
            )
        unprotected = [
            what
            for what, tls in (*elsewhere, *self._brokers_elsewhere(), *self._receiver_elsewhere())
            if not tls
        ]
        if unprotected and not self.plaintext:
            raise TlsMissing(
                f"{unprotected[0]} sends traffic over the network without TLS: use "
                "tls_certificate, https:// and amqps://, "
                "or set plaintext = true if the network is private"
            )
        has_keys = self.lfs_credentials_file or (self.lfs_access_key and self.lfs_secret_key)
        if self.lfs_store and not has_keys and self.needs_secrets:
            raise ValueError(
                "lfs_store needs lfs_access_key and lfs_secret_key, or lfs_credentials_file"
            )
        if self.lfs_credentials_file and (
            self.lfs_access_key or self.lfs_secret_key or self.lfs_session_token
        ):
            raise ValueError(
                "lfs_credentials_file replaces lfs_access_key, "
                "lfs_secret_key and lfs_session_token: remove them"
            )
        if self.lfs_store and self.lfs_file_bytes_max > 5 * 1024**3:
            raise ValueError("a bucket accepts at most 5 GiB per upload: lower lfs_file_bytes_max")
        if self.metrics_port == self.port:
            raise ValueError("metrics_port and port are the same: metrics need a port of their own")
        if self.ssh_port is not None and self.ssh_port in (self.port, self.metrics_port):
            raise ValueError(
                "ssh_port is the same as port or metrics_port: SSH needs a port of its own"
            )
        if self.suspect_after_s <= self.heartbeat_s:
            raise ValueError("suspect_after_s must be longer than heartbeat_s")
        return self

    def _reached_from_elsewhere(self) -> Iterator[tuple[str, bool]]:
        """Yields the node addresses that are not on loopback, and whether each uses TLS."""
        if not is_loopback_host(self.host):
            yield f"host = {self.host}", self.tls_certificate is not None
        for member in self.members:
            parts = urlsplit(member.url)
            if not is_loopback_host(parts.hostname):
                yield member.url, parts.scheme == "https"

    def _brokers_elsewhere(self) -> Iterator[tuple[str, bool]]:
        for url in (self.amqp_url or "").split(",") if self.transport == "amqp" else ():
            parts = urlsplit(url.strip())
            if not is_loopback_host(parts.hostname):
                yield f"the broker on {parts.hostname}", parts.scheme == "amqps"

    def _receiver_elsewhere(self) -> Iterator[tuple[str, bool]]:
        for name, url in (("otlp_url", self.otlp_url), ("lfs_endpoint", self.lfs_endpoint)):
            if not url:
                continue
            parts = urlsplit(url)
            if not is_loopback_host(parts.hostname):
                yield f"{name} = {url}", parts.scheme == "https"

    @property
    def is_local(self) -> bool:
        """Whether all addresses of the cluster are on loopback, including the one for clients."""
        return not any(self._reached_from_elsewhere()) and is_loopback_host(
            urlsplit(self.client_url).hostname
        )

    @property
    def me(self) -> NodeId:
        return NodeId(self.node_id)

    @property
    def voters(self) -> VoterSet:
        return VoterSet.of(NodeId(member.id) for member in self.members)

    @property
    def write_quorum(self) -> int:
        return self.voters.quorum(self.quorum)

    @property
    def signed_cluster(self) -> str:
        """The cluster name used in envelopes.
        Open access changes the name, so open and secured nodes reject each other."""
        return self.cluster if self.access == "tokens" else f"{self.cluster}+open"

    @property
    def urls(self) -> dict[NodeId, str]:
        return {NodeId(member.id): member.url for member in self.members}

    @cached_property
    def hosts(self) -> frozenset[str]:
        """The host names by which clients may address this node, in addition to IP addresses."""
        urls = (
            *self.urls.values(),
            self.public_url or self.client_url,
            *(f"http://{url_host(name)}" for name in ("localhost", *self.host_names)),
        )
        names = {urlsplit(url).hostname or "" for url in urls}
        return frozenset(names | {name.encode("idna").decode() for name in names})

    @property
    def client_url(self) -> str:
        """This node's HTTP URL, as advertised to clients."""
        if self.public_url and self.withholds(self.public_url):
            # Pages and cookies keep their path.
            return self.urls[self.me] + urlsplit(self.public_url).path
        return self.public_url or self.urls[self.me]

    def withholds(self, url: str | None) -> bool:
        """Whether a setting's URL may still belong to the cluster that was backed up."""
        if url not in self.original_urls:
            return False
        return not (self._has_taken_over and self._has_taken_over())

    def follow_takeover(self, has_taken_over: Callable[[], bool]) -> None:
        """Lets ``original_urls`` take effect on a running node, without a restart."""
        self._has_taken_over = has_taken_over

    @property
    def ssh_url(self) -> str:
        """This node's SSH URL, as advertised to clients. Empty if SSH is off."""
        if self.ssh_port is None or self.access == "open":
            return ""
        host = url_host(urlsplit(self.client_url).hostname or "", self.ssh_port)
        return self.public_ssh or f"ssh://git@{host}".removesuffix(":22")

    @property
    def timing(self) -> Timing:
        """Returns the protocol timeouts.
        A high ``prepare_timeout_s`` implies slow links, so ``recall_s`` grows too (C11)."""
        default = Timing()
        recall_s = default.recall_s * max(1.0, self.prepare_timeout_s / default.prepare_s)
        return Timing(
            prepare_s=self.prepare_timeout_s,
            abort_s=self.abort_timeout_s,
            outage_s=self.outage_wait_s,
            recall_s=recall_s,
        )


class StoredConfig(Config):
    """A node's settings as a command reads them.
    Secrets may be missing, because they can be in the environment of the node alone."""

    needs_secrets = False

    @override
    @classmethod
    def from_file(cls, path: Path) -> Config:
        """Validates the same settings only once, because ``doctor`` reads them for many checks."""
        if not path.is_file():
            return super().from_file(path)
        sources = path.resolve(), repr(read_toml(path)), frozenset(os.environ.items())
        return cls._validated(path, sources)

    @classmethod
    @lru_cache
    def _validated(cls, path: Path, sources: Hashable) -> Config:
        """``sources`` is only the key of the cache."""
        return super().from_file(path)
