"""Turns the options of ``gitquorum setup`` into a plan: to found a cluster, or to join one."""

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated
from urllib.parse import unquote, urlsplit

import msgspec
import typer

from broker.connection import split
from node.cli.backup import Destination
from node.cli.client.connection.urls import is_loopback, node_url
from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import owner_name
from node.cli.client.times import HELP
from node.cli.command.deploy.join import read_invitation
from node.cli.command.options import From, StoreOptions, read_secret
from node.cli.deploy.local.init import check_name
from node.cli.deploy.setup.plan import (
    FOUNDER,
    USAGE,
    Founding,
    Joining,
    Plan,
    checked_url,
    with_password,
)
from node.cli.deploy.setup.saved_settings import Service, for_restore
from node.common.crypto.broker_tls import broker_ca
from node.common.crypto.invitations import Welcome
from node.common.crypto.keys import KeyRefused
from node.records.access.records import RESERVED

SSH_PORT = 3021
PASSWORD_VARIABLE = "GITQUORUM_BROKER_PASSWORD"
PASSWORD_LENGTH_MAX = 1024


@dataclass(frozen=True, slots=True)
class SetupOptions:
    url: Annotated[
        str | None,
        typer.Option(
            description="On the first machine: its URL, such as https://git1.example.org."
        ),
    ] = None
    admin: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            description="With --url: the name of the first account, which is a cluster admin.",
        ),
    ] = None
    join: Annotated[
        str | None,
        typer.Option(
            metavar="INVITATION",
            description=(
                "On the other machines: the invitation that node add printed, or - to read it "
                "from stdin."
            ),
        ),
    ] = None
    broker: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            description=(
                "With --url: vote through RabbitMQ, at amqps://USER@HOST/VHOST. "
                f"The password is read from stdin, or from {PASSWORD_VARIABLE}."
            ),
        ),
    ] = None
    broker_ca: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            description="The broker's private CA, or its self-signed certificate.",
            exists=True,
            dir_okay=False,
        ),
    ] = None
    ssh: Annotated[
        bool,
        typer.Option("--ssh", description=f"With --url: enable git over SSH, on port {SSH_PORT}."),
    ] = False
    ssh_port: Annotated[
        int | None,
        typer.Option(
            ge=1, le=65_535, metavar="PORT", description="Enable git over SSH, on this port."
        ),
    ] = None
    cluster: Annotated[
        str | None,
        typer.Option(
            metavar="NAME", description="With --url: the name of the cluster. Default: gitquorum."
        ),
    ] = None
    restore: Annotated[
        str | None,
        typer.Option(
            metavar="FOLDER",
            description=(
                "After all data is lost: found the cluster again, from the last backup in this "
                "folder or in s3://BUCKET/PREFIX."
            ),
        ),
    ] = None
    number: Annotated[
        int | None,
        typer.Option(
            ge=1,
            metavar="N",
            description="With --restore: use the backup with this number instead of the last.",
        ),
    ] = None
    at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            description=f"With --restore: use the last backup that began by this time, {HELP}.",
        ),
    ] = None
    without: Annotated[
        list[Service] | None,
        typer.Option(
            metavar="SERVICE",
            description=(
                "With --restore: leave out the saved settings for a service that is gone: "
                f"{', '.join(Service)}. Repeatable."
            ),
        ),
    ] = None
    store: Annotated[StoreOptions, From(StoreOptions)] = field(default_factory=StoreOptions)


def plan_of(
    given: SetupOptions, shared: Welcome | None = None, backup: Destination | None = None
) -> Plan | None:
    """Returns ``None`` if there are no options, which continues an earlier run. ``shared`` and
    ``backup`` are for ``--restore``. Raises ``CommandError`` (USAGE)."""
    if given == SetupOptions():
        return None
    if given.join is not None:
        if given != SetupOptions(join=given.join):
            raise CommandError(
                "--join takes no other settings: the node learns them from the cluster", Exit.USAGE
            )
        return Joining(read_invitation(given.join))
    if given.url is None or not (given.admin is not None or given.restore):
        raise CommandError(
            "--restore needs this machine's --url" if given.restore else USAGE, Exit.USAGE
        )
    if given.number and not given.restore:
        raise CommandError("--number needs --restore", Exit.USAGE)
    if given.store.arguments and not given.restore:
        raise CommandError(f"{given.store.arguments[0]} needs --restore", Exit.USAGE)
    if given.at is not None and not given.restore:
        raise CommandError("--at needs --restore", Exit.USAGE)
    if given.without and not given.restore:
        raise CommandError("--without needs --restore", Exit.USAGE)
    without = tuple(sorted(set(given.without or ())))
    if shared:
        shared = msgspec.structs.replace(shared, settings=for_restore(shared.settings, without))
    url = node_url(given.url)
    parts = urlsplit(url)
    if parts.scheme != "https" or parts.path or "@" in given.url:
        raise CommandError(
            "--url must be an https URL without a user or path, such as https://git1.example.org",
            Exit.USAGE,
        )
    admin = "" if given.admin is None else owner_name(given.admin)
    if admin in RESERVED:
        raise CommandError(
            f"the name {admin} is reserved; choose another one for --admin", Exit.USAGE
        )
    saved = shared.settings if shared else {}
    cluster = saved.get("cluster", "gitquorum") if given.cluster is None else given.cluster
    check_name(cluster)
    ssh_port = given.ssh_port or (SSH_PORT if given.ssh else saved.get("ssh_port"))
    if ssh_port == (parts.port or 443):
        raise CommandError("SSH needs a port of its own; choose one with --ssh-port", Exit.USAGE)
    members = saved.get("members", ())
    default_name = members[0]["id"] if members else FOUNDER
    name = next((each["id"] for each in members if node_url(each["url"]) == url), default_name)
    broker = _broker(given.broker, url)
    broker_ca = _broker_ca(given)
    return Founding(
        url=checked_url(url),
        admin=admin,
        cluster=cluster,
        ssh_port=ssh_port,
        broker=broker,
        broker_ca=broker_ca,
        node_id=name,
        backup=backup,
        number=given.number,
        shared=shared,
        without=without,
    )


def _broker(text: str | None, url: str) -> str:
    """Checks ``--broker``. Errors do not quote it, because it may contain a password."""
    for each in split(text) if text is not None else ():
        try:
            parts = urlsplit(each)
            valid = (
                parts.scheme in ("amqp", "amqps")
                and parts.hostname
                and parts.username
                and parts.port != 0
            )
        except ValueError:
            valid = False
        if not valid or not each.isprintable() or parts.query or parts.fragment:
            raise CommandError("write --broker like amqps://USER@mq.example.org/VHOST", Exit.USAGE)
        if is_loopback(each) and not is_loopback(url):
            raise CommandError(
                "--broker needs a host name at which the other machines reach the broker too",
                Exit.USAGE,
            )
        if parts.scheme == "amqp" and not is_loopback(each):
            raise CommandError(
                "--broker needs amqps://, because amqp:// is not encrypted "
                "(see: gitquorum manual run/deploy)",
                Exit.USAGE,
            )
        if unquote(parts.username or "") == FOUNDER:
            raise CommandError(
                "all nodes share the user in --broker, so it must not be named after a node",
                Exit.USAGE,
            )
    return text or ""


def _broker_ca(given: SetupOptions) -> bytes:
    if given.broker_ca is None:
        return b""
    if not (given.broker or "").startswith("amqps:"):
        raise CommandError("--broker-ca needs --broker amqps://…", Exit.USAGE)
    try:
        return broker_ca(given.broker_ca)
    except KeyRefused as error:
        raise CommandError(str(error), Exit.USAGE) from error


def with_broker_password(broker: str) -> str:
    """Completes the broker's URLs with the password, unless they have one.
    Raises ``CommandError`` (USAGE)."""
    if not broker or all(urlsplit(each).password for each in split(broker)):
        return broker
    password = os.environ.get(PASSWORD_VARIABLE, "")
    if not password:
        password = read_secret("Password at the broker: ", PASSWORD_LENGTH_MAX)
    if not password:
        raise CommandError(
            f"the broker's password is missing: pass it on stdin, or in {PASSWORD_VARIABLE}",
            Exit.USAGE,
        )
    return ",".join(with_password(each, password) for each in split(broker))
