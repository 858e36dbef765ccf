"""The names at which clients reach a machine's node: the cluster's common URL, and a certificate
from another CA."""

import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlsplit

import typer
from cryptography import x509

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent, get
from node.cli.command.options import Confirm
from node.cli.command.output import Output
from node.cli.command.setup.machine import DryRun, Machine, check_others_ready, restart, show_first
from node.cli.deploy import authority
from node.cli.deploy.local.settings_file import set_values
from node.cli.deploy.machine_node import as_owner_of
from node.cli.deploy.setup.plan import checked_url
from node.common.crypto import tls
from node.common.crypto.acceptance import refusal_by_all
from node.common.crypto.authority import names_in, read_certificates
from node.common.crypto.certificates import OTHER_CA
from node.common.crypto.key_files import locked
from node.common.crypto.tls import CertificateRefused, ServerCertificate
from node.common.text.hosts import canonical_host
from node.config import StoredConfig
from node.storage.files import fsync, write_private_text

# These are the names that certbot uses.
CHAIN = "fullchain.pem"
PRIVATE_KEY = "privkey.pem"

Force = Annotated[
    bool, typer.Option("--force", description="Restart the node even while another one is down.")
]


def set_public_url(
    home: Machine,
    url: Annotated[
        str, typer.Argument(description="The URL for clients, such as https://git.example.org.")
    ],
    output: Output,
    confirm: Confirm,
    *,
    force: Force = False,
    dry_run: DryRun = False,
) -> None:
    """Set the URL that clients use for the whole cluster. Run it as root, on one machine after
    another. It restarts the node."""
    url = checked_url(url)
    parts = urlsplit(url)
    if parts.scheme != "https":
        raise CommandError("the URL must begin with https://", Exit.USAGE)
    with as_owner_of(home.folder):
        before = StoredConfig.from_file(home.config)
        host = canonical_host(parts.hostname or "")
        host_names = list(dict.fromkeys((*before.host_names, host)))
        values: dict[str, Any] = {"public_url": url, "host_names": host_names}
        config = StoredConfig(**before.model_dump() | values)
        own_ca = authority.in_use(home.folder)
        covered = _covers(config.tls_certificate, host)
    steps = [
        (
            f"use {url} instead of {before.public_url or before.client_url} in links, clone URLs "
            "and sign-ins; the node's own name keeps working"
        )
    ]
    if url in config.original_urls:
        steps.append("hand out that URL only after gitquorum take-over, because it was restored")
    if own_ca and not covered:
        steps.append(f"issue a certificate that covers {host}")
    if any(each.client_id for each in config.issuers):
        steps.append(f"need {url} as a redirect URL at each issuer")
    if not (force or dry_run):
        check_others_ready(home)
    if not show_first([*steps, "restart the node"], output, confirm, dry_run=dry_run):
        return
    with as_owner_of(home.folder):
        if own_ca and not covered:
            authority.issue(home.folder, authority.hosts_of(config))
        set_values(home.config, values)
    restart(home, output)
    if not (own_ca or covered):
        output.warning(
            f"the node's certificate lacks {host}; unless a proxy ends TLS, get one that covers it"
        )
    output.result(
        {"public_url": url}, f"{config.me} serves {url}; repeat this on the other machines"
    )


def install_certificate(
    home: Machine,
    source: Annotated[
        Path,
        typer.Argument(
            envvar="RENEWED_LINEAGE",
            metavar="FOLDER",
            description=f"The folder with {CHAIN} and {PRIVATE_KEY}, as certbot makes it.",
        ),
    ],
    output: Output,
    confirm: Confirm,
    *,
    force: Force = False,
    dry_run: DryRun = False,
) -> None:
    """Give this machine's node a certificate from another CA. Run it as root, or as certbot's
    --deploy-hook."""
    with as_owner_of(home.folder):
        config = StoredConfig.from_file(home.config)
        own_ca = authority.in_use(home.folder)
    own_url = config.urls[config.me]
    ends_at = _checked(source, urlsplit(own_url).hostname or "")
    files = {
        authority.KEY: (source / PRIVATE_KEY).read_bytes(),
        authority.CERTIFICATE: (source / CHAIN).read_bytes(),
    }
    paths = {"tls_key": authority.KEY, "tls_certificate": authority.CERTIFICATE}
    moves = any(
        getattr(config, setting) != home.folder.resolve() / name for setting, name in paths.items()
    )
    steps = [
        (
            f"serve the certificate in {source}, which ends on {ends_at:%Y-%m-%d}, "
            "and which the node does not renew"
        )
    ]
    if own_ca:
        steps.append(
            f"lock out the clients that trust only {authority.CA}, "
            "until they sign in again without it"
        )
    steps += [
        f"fail the clients of {host}, which it lacks"
        for host in authority.hosts_of(config)
        if not _covers(source / CHAIN, host)
    ]
    if moves:
        steps.append("name the copies in node.toml, and restart the node")
    if moves and not (force or dry_run):
        check_others_ready(home)
    if not show_first(steps, output, confirm, dry_run=dry_run):
        return
    with as_owner_of(home.folder), locked(home.folder):
        for name, content in files.items():
            write_private_text(home.folder / name, content)
        if moves:
            set_values(home.config, paths)
        (home.folder / OTHER_CA).unlink(missing_ok=True)
        fsync(home.folder)
    if moves:
        restart(home, output)
    _warn_unless_trusted(own_url, output)
    output.result(
        {"expires": f"{ends_at:%Y-%m-%d}"},
        f"{config.me} has the new certificate, valid until {ends_at:%Y-%m-%d}",
    )


def _checked(source: Path, own_host: str) -> datetime:
    """Returns when the certificate ends. Raises ``CommandError`` if the node could not use it, or
    no client would accept it."""
    try:
        certificate = ServerCertificate(source / CHAIN, source / PRIVATE_KEY)
    except CertificateRefused as error:
        raise CommandError(f"nothing was changed: {error}", Exit.USAGE) from error
    validity = certificate.validity
    found = validity.finding(datetime.now(UTC))
    if found and found.refused:
        raise CommandError(f"nothing was changed: {found.detail}", Exit.USAGE)
    if not _covers(source / CHAIN, own_host):
        raise CommandError(
            f"nothing was changed: {source / CHAIN} does not cover {own_host}, the node's own name",
            Exit.USAGE,
        )
    refusal = refusal_by_all(certificate, own_host)
    if refusal:
        raise CommandError(
            f"nothing was changed: no client would accept {source / CHAIN}: {refusal}", Exit.USAGE
        )
    return validity.ends_at


def _covers(file: Path | None, host: str) -> bool:
    if not file:
        return False
    try:
        certificate = read_certificates(file)[0]
        names = {str(each.value).lower() for each in names_in(certificate)}
    except ValueError, x509.ExtensionNotFound:
        return False
    return not names.isdisjoint((canonical_host(host), f"*.{host.partition('.')[2]}"))


def _warn_unless_trusted(url: str, output: Output) -> None:
    time.sleep(tls.POLL_S)
    try:
        get(url, "/livez")
    except NodeSilent as error:
        if error.tls_failed:
            advice = (
                f"check that {CHAIN} has the intermediate certificates; if the CA is private, put "
                "it into /usr/local/share/ca-certificates/ on each machine, and run: "
                "update-ca-certificates"
            )
            output.warning(f"this machine's commands do not trust the new certificate; {advice}")
