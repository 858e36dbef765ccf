"""Checks of configuration and key files, and of the settings that must match on all nodes."""

from contextlib import suppress
from datetime import UTC, datetime
from shlex import quote

from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.crypto.host_keys import read_host_keys
from node.common.crypto.keys import KeyRefused, read_hook_key, read_private
from node.common.crypto.tls import CertificateRefused
from node.config import Config, StoredConfig, plain
from node.config.access import LONG_ACCESS_AGE_S
from node.config.keys import server_certificate
from node.service.checks.check import Check, Compared, by_answer


def configurations(home: Home, cluster: Cluster) -> list[Check]:
    return [node_configuration(node) for node in cluster.nodes]


def node_configuration(node: ClusterNode) -> Check:
    # Elsewhere, commands have the same environment as the node.
    settings = StoredConfig if node.installation.kind == "systemd" else Config
    try:
        config = settings.from_file(node.config)
        read_private(config.private_key)
        certificate = server_certificate(config)
    except KeyRefused as error:
        return Check(
            "configuration",
            "problem",
            str(error),
            error.fix
            or "restore the key file, or replace the node (see: gitquorum manual run/recovery)",
        )
    except CertificateRefused as error:
        fix = (
            "restore both files; for new ones from the cluster's CA, move them aside and run: "
            f"{_renew(node)}"
        )
        return Check("configuration", "problem", str(error), fix)
    except (ValueError, OSError) as error:
        return Check("configuration", "problem", f"{node.config}: {plain(error)}", _edit(node))
    try:
        if config.uses_hook_key:
            read_hook_key(config.hook_key)
    except KeyRefused as error:
        return Check(
            "configuration",
            "problem",
            str(error),
            "see: gitquorum manual reference/webhooks#for-operators",
        )
    try:
        if config.ssh_url:
            read_host_keys(config.ssh_host_keys)
    except KeyRefused as error:
        return Check(
            "configuration", "problem", str(error), "see: gitquorum manual reference/git#host-keys"
        )
    found = None if certificate is None else certificate.validity.finding(datetime.now(UTC))
    if found:
        commands = (_renew(node),) if found.renewable else ()
        return Check(
            "configuration",
            "problem" if found.refused else "note",
            found.detail,
            found.fix,
            commands,
        )
    return Check("configuration", "ok", str(node.config))


def _edit(node: ClusterNode) -> str:
    """A container's settings are read-only, and are changed outside it."""
    installation = node.installation
    if installation.prefix:
        return installation.advice(installation.edit)
    return f"${{EDITOR:-vi}} {node.config}"


def _renew(node: ClusterNode) -> str:
    return f"gitquorum -C {quote(str(node.folder))} renew-certificate"


def copies_of_messages(cluster: Cluster) -> list[Check]:
    """Adds a note if the broker keeps recent messages for its management UI, because those messages
    contain small pushes."""
    for node in cluster.nodes:
        # Another check reports this, or the file is on another machine.
        with suppress(ValueError, OSError):
            config = StoredConfig.from_file(node.config)
            if not config.amqp_url or not config.inspect_length:
                return []
            kept = (
                f"the broker keeps copies of the last {config.inspect_length} messages, "
                "with code in them"
            )
            return [
                Check(
                    "copies", "note", kept, "for private code: inspect_length = 0 in each node.toml"
                )
            ]
    return []


def cached_rights(cluster: Cluster) -> list[Check]:
    """Adds a note if ``access_max_age_s`` is long, because a disconnected region honors revoked
    rights for that long."""
    checks = []
    for node in cluster.nodes:
        with suppress(ValueError, OSError):
            age_s = StoredConfig.from_file(node.config).access_max_age_s
            if age_s > LONG_ACCESS_AGE_S:
                detail = (
                    f"while {node.id} is cut off, it honors revoked rights for up to {age_s:,.0f} s"
                )
                checks.append(
                    Check(
                        "access",
                        "note",
                        detail,
                        "unless its region needs that, lower access_max_age_s",
                    )
                )
    return checks


def same_targets(statuses: Statuses, setting: Compared) -> list[Check]:
    """Checks that all nodes allow the same targets for webhooks, or for push mirrors."""
    targets = by_answer(statuses, setting)
    if len(targets) < 2:
        return []
    differing = (f"{nodes}: {' '.join(each) or 'none'}" for each, nodes in targets.items())
    fix = "set the same targets in each node.toml, and restart the nodes"
    return [Check(setting, "problem", "; ".join(differing), fix)]


def same_program(statuses: Statuses) -> list[Check]:
    """Checks that all nodes have the same ``pre_receive`` setting, because a push may arrive at any
    node."""
    found = by_answer(statuses, "pre_receive")
    if len(found) < 2:
        return [
            Check("pre_receive", "ok", f"the same on {nodes}")
            for program, nodes in found.items()
            if program
        ]
    differing = "; ".join(f"{nodes}: {program or 'none'}" for program, nodes in found.items())
    return [
        Check(
            "pre_receive",
            "problem",
            differing,
            "install the same program on each node, and name it in node.toml",
        )
    ]
