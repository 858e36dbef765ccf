"""Finds the settings that have no effect, for the log, /health and ``doctor``.

A setting is ignored if the cluster has recorded another value, if it belongs to a feature that is
off, or if the system does not allow it. A value is quoted only if it cannot be a secret.
"""

import json
from collections.abc import Iterator, Mapping

import structlog

from node.cluster.replica.parts import ClusterView
from node.common.answers.nodes import IgnoredSetting
from node.config import Config
from node.protocol.model.ids import NodeId

_BUCKET = (
    "lfs_endpoint",
    "lfs_region",
    "lfs_access_key",
    "lfs_secret_key",
    "lfs_session_token",
    "lfs_credentials_file",
)

log = structlog.get_logger()


class IgnoredSettings:
    def __init__(self, config: Config, cluster: ClusterView) -> None:
        self._config = config
        self._cluster = cluster
        self._unused = tuple(unused_settings(config))
        self._limited: tuple[IgnoredSetting, ...] = ()
        self._logged: tuple[IgnoredSetting, ...] = ()

    def current(self) -> tuple[IgnoredSetting, ...]:
        return *self._initial_values(), *self._members(), *self._unused, *self._limited

    def limit_connections(self, allowed: int, files_needed: int) -> None:
        """Records that the limit of open files allows fewer than ``connections_max``."""
        cause = f"the limit of open files allows only {allowed} connections"
        fix = (
            f"raise the hard limit (ulimit -Hn, or systemd's LimitNOFILE) to {files_needed}, "
            "and restart the node"
        )
        self._limited = (_ignored("connections_max", cause, fix),)

    def log_new(self) -> None:
        """Logs the settings that were not ignored at the previous call."""
        current = self.current()
        for each in current:
            if each not in self._logged:
                log_ignored(each)
        self._logged = current

    def _initial_values(self) -> Iterator[IgnoredSetting]:
        config = self._config
        lists = self._cluster.catalog.lists
        has_days = "trash_days" in config.model_fields_set
        if has_days and lists.enabled and config.trash_days != lists.trash_days:
            yield _superseded(
                "trash_days", config.trash_days, lists.trash_days, "gitquorum repo trash --days"
            )
        nodes = self._cluster.nodes
        if config.replicas and nodes.from_list and config.replicas != nodes.replicas:
            yield _superseded(
                "replicas", config.replicas, nodes.replicas, "gitquorum node replicas"
            )

    def _members(self) -> Iterator[IgnoredSetting]:
        """The entries of removed and replaced nodes are expected to be stale."""
        nodes = self._cluster.nodes
        for member in self._config.members:
            listed = nodes.current.nodes.get(NodeId(member.id))
            if listed is None:
                add = f"gitquorum node add {member.id} --url {member.url}"
                yield IgnoredSetting(
                    setting="members",
                    reason=f"{member.id} in members is ignored, because the list of nodes lacks it",
                    fix=f"remove the entry, or run: {add}",
                )
            elif listed.state != "removed" and listed.address(member.url) != member.url:
                update = f"gitquorum node update {member.id} --url {member.url}"
                yield IgnoredSetting(
                    setting="members",
                    reason=f"the URL of {member.id} in members is ignored, because it has moved",
                    fix=f"change it to {listed.url}; or if the node has moved back, run: {update}",
                )


def unused_settings(config: Config) -> Iterator[IgnoredSetting]:
    """Yields the settings that differ from their defaults, although their feature is off."""
    features = (
        ('access = "tokens"', config.access == "tokens", ("ssh_port", "issuers", "smtp_url")),
        ("smtp_url", config.smtp_url, ("mail_from",)),
        ('transport = "amqp"', config.transport == "amqp", ("amqp_url", "amqp_ca", "queue_type")),
        ("ssh_port", config.ssh_port is not None, ("ssh_host", "public_ssh")),
        ("metrics_port", config.metrics_port is not None, ("metrics_host", "metrics_names")),
        ("otlp_url", config.otlp_url, ("trace_share",)),
        ("bundles_bytes_max above 0", config.bundles_bytes_max, ("bundle_url", "bundle_bytes_min")),
        ("lfs_store", config.lfs_store, _BUCKET),
        ("lfs_credentials_file", config.lfs_credentials_file, ("lfs_credentials_profile",)),
    )
    for needed, is_on, names in features:
        for name in names:
            if not is_on and getattr(config, name) != Config.model_fields[name].default:
                fix = f"set {needed} or remove {name}, and restart the node"
                yield _ignored(name, f"it needs {needed}", fix)


def overridden_settings(
    in_file: Mapping[str, object], environment: Mapping[str, str]
) -> Iterator[IgnoredSetting]:
    """Yields the settings of the file for which the environment has another value."""
    for name, value in in_file.items():
        variable = f"GITQUORUM_{name.upper()}"
        if environment.get(variable) not in (None, value, json.dumps(value, default=str)):
            fix = f"change or unset {variable}, and restart the node"
            yield _ignored(name, f"{variable} overrides the file", fix)


def log_ignored(ignored: IgnoredSetting) -> None:
    log.warning(
        "setting ignored", setting=ignored["setting"], reason=ignored["reason"], fix=ignored["fix"]
    )


def _ignored(name: str, cause: str, fix: str) -> IgnoredSetting:
    return IgnoredSetting(setting=name, reason=f"{name} is ignored, because {cause}", fix=fix)


def _superseded(name: str, value: int, recorded: int | None, command: str) -> IgnoredSetting:
    used = "all nodes" if recorded is None else recorded
    keep = "remove the setting" if recorded is None else f"set {name} = {recorded}"
    return IgnoredSetting(
        setting=name,
        reason=f"{name} = {value} is ignored: it is an initial value, and the cluster uses {used}",
        fix=f"to keep {used}, {keep} for the next start; to use {value}, run: {command} {value}",
    )
