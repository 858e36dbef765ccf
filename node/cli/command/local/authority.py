"""``gitquorum renew-certificate``."""

from datetime import UTC, datetime
from urllib.parse import urlsplit

from node.cli.client.errors import CommandError
from node.cli.command.options import OwnedHome
from node.cli.command.output import Output
from node.cli.deploy.authority import CERTIFICATE, KEY, hosts_of, is_from_folders_ca, issue_to
from node.common.crypto.validity import Validity, helm_remedy
from node.common.platform.installation import helm_release
from node.config import StoredConfig


def renew(home: OwnedHome, output: Output) -> None:
    """Issue a new TLS certificate for this node from the cluster's own CA. Needs no restart.

    A node renews its certificate by itself. Run this to add new host names, or if the node cannot
    write to its folder.
    """
    if not home.config.is_file():
        raise CommandError(f"{home.folder} has no node.toml: run this on a node's machine, as root")
    config = StoredConfig.from_file(home.config)
    release = helm_release(urlsplit(config.urls[config.me]).hostname or "")
    if release:
        raise CommandError(f"a pod cannot renew its certificate: {helm_remedy(release)}")
    file = config.tls_certificate or home.folder / CERTIFICATE
    key = config.tls_key or home.folder / KEY
    if file.exists() and not is_from_folders_ca(file):
        raise CommandError(f"{file} was not issued by the cluster's CA: ask its issuer to renew it")
    hosts = hosts_of(config)
    issue_to(hosts, file, key)
    validity = Validity.of(file)
    now = datetime.now(UTC)
    found = validity.finding(now)
    if found and found.refused:
        if validity.ends_at <= now:
            raise CommandError(
                f"clients will refuse the new certificate too, because {found.detail}: {found.fix}"
            )
        output.warning(f"this machine's clock seems to be behind, because {found.detail}")
    expires = validity.ends_at.date().isoformat()
    output.result(
        {"hosts": hosts, "expires": expires},
        f"new certificate for {', '.join(hosts)}, valid until {expires}",
    )
