"""Redeems an invitation, and writes the files of the invited node."""

import json
import secrets
import time
from base64 import b64decode
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from broker.topology import definitions_of_new
from node.cli.client import rest
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy import authority
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.local.settings_file import settings_toml
from node.cli.deploy.machines import PROGRAM, UNIT, UNIT_FILE, listen_host
from node.cli.deploy.other_ca import expect_other_ca, keep_certificate
from node.cluster.membership.welcome import OWN_USER, shares_host
from node.common.answers.members import NodeWelcome
from node.common.crypto.invitations import InvitationText, JoinRequest, Welcome
from node.common.crypto.keys import KeyRefused, public_text, read_private, write_private
from node.common.net.listeners import open_listener
from node.common.text.files import read_toml
from node.config import Config
from node.protocol.levels import HIGHEST
from node.storage.files import fsync, write_private_text

TIMEOUT_S = 30.0


def redeem(place: ClusterNode, invitation: InvitationText, reporter: Reporter, made_by: str) -> str:
    """Presents the node's key to the inviter, and writes the files that are missing.
    Returns the node's URL."""
    if not place.key.exists():
        write_private(place.key)
    fsync(place.folder)  # the cluster will accept only this key
    try:
        key = read_private(place.key)
        request = invitation.request(public_text(key), HIGHEST, time.time_ns() // 1_000_000)
        with reporter.waiting(f"joining through {invitation.inviter_url} …"):
            welcome = invitation.open(request, _post(invitation.inviter_url, request), key)
    except KeyRefused as error:
        raise CommandError(str(error)) from error
    url: str = next(each["url"] for each in welcome.settings["members"] if each["id"] == place.id)
    if not place.config.exists():
        write_keys(place.folder, welcome)
        configure(place, url, welcome.settings | {"existing_cluster": True}, reporter, made_by)
    return url


def write_keys(folder: Path, shared: Welcome) -> None:
    for name, content in shared.files.items():
        write_private_text(folder / Path(name).name, content)
    if shared.other_ca:
        expect_other_ca(folder)


def is_invited(place: ClusterNode, invitation: InvitationText) -> bool:
    """Whether the existing configuration belongs to this node, in the inviter's cluster."""
    try:
        settings = read_toml(place.config)
        keys = {key for member in settings["members"] for key in member["public_keys"]}
        return (
            place.key.exists()
            and settings["node_id"] == place.id
            and not keys.isdisjoint(invitation.inviter_keys)
        )
    except OSError, ValueError, KeyError, TypeError:
        return False


def configure(
    place: ClusterNode, url: str, shared: dict[str, Any], reporter: Reporter, made_by: str
) -> None:
    """Completes a folder that has its keys, from the settings that all nodes share.
    ``node.toml`` is written last."""
    folder = place.folder
    parts = urlsplit(url)
    own = {
        "node_id": place.id,
        "host": listen_host(url),
        "port": parts.port or (443 if parts.scheme == "https" else 80),
    }
    settings = own | {"data_dir": place.data.name, "private_key": place.key.name} | shared
    if shares_host(url, (each["url"] for each in shared["members"] if each["id"] != place.id)):
        for name in settings.keys() & {"ssh_port", "metrics_port"}:
            del settings[name]
            reporter.warning(f"{name} is not set, because another node runs on this host")
    _drop_unusable_metrics(settings, reporter)
    keep_certificate(folder, parts.hostname or "", reporter)
    if "tls_certificate" in settings and not (folder / authority.CERTIFICATE).exists():
        if (folder / authority.CA_KEY).exists():
            authority.issue(folder, [parts.hostname or "", *shared.get("host_names", ())])
        else:
            reporter.warning(
                f"before you start the node, add its TLS certificate and key to {folder}, "
                "as cert.pem and tls.pem"
            )
    if "pre_receive" in shared and not Path(shared["pre_receive"]).exists():
        reporter.warning(
            f"before you start the node, copy {shared['pre_receive']} from another one"
        )
    if OWN_USER in shared.get("amqp_url", ""):
        password = secrets.token_urlsafe(24)
        members = [each["id"] for each in shared["members"]]
        settings["amqp_url"] = shared["amqp_url"].replace(OWN_USER, f"{place.id}:{password}")
        write_private_text(
            folder / "broker-user.json",
            json.dumps(definitions_of_new(place.id, password, members), indent=2),
        )
        reporter.warning(
            "messages go over HTTP until you run, on the broker: "
            f"rabbitmqctl import_definitions {folder}/broker-user.json"
        )
    write_private_text(folder / UNIT_FILE, UNIT.format(url=url, place=folder, program=PROGRAM))
    write_private_text(place.config, settings_toml(settings, made_by))


def _drop_unusable_metrics(settings: dict[str, Any], reporter: Reporter) -> None:
    """The address and the port were chosen for another machine. A node that cannot listen there
    would not start."""
    if not settings.get("metrics_port"):
        return
    host = settings.get("metrics_host", Config.model_fields["metrics_host"].default)
    port = settings["metrics_port"]
    try:
        open_listener(host, port).close()
    except OSError as error:
        del settings["metrics_port"]
        reporter.warning(
            f"metrics_port is not set, because this machine cannot listen on port {port} of "
            f"{host}: {error.strerror}; choose another port or metrics_host in node.toml"
        )


def _post(url: str, request: JoinRequest) -> bytes:
    """Sends the request without verifying the certificate.
    The request has no secret, and the answer is signed and sealed."""
    try:
        answer = rest.request(
            url,
            "POST",
            "/-/join",
            body=msgspec.to_builtins(request),
            timeout_s=TIMEOUT_S,
            verify=False,
        )
        return b64decode(answer.require("cannot join", NodeWelcome)["sealed"])
    except rest.NodeSilent as error:
        raise CommandError(
            f"{error}; it is safe to run this command again", Exit.UNAVAILABLE
        ) from error
    except (KeyError, TypeError, ValueError) as error:
        raise CommandError(f"no gitquorum node answers at {url}", Exit.UNAVAILABLE) from error
