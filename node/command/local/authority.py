"""A private certificate authority, so that a new cluster serves its clients over TLS without any
other tool.

Every node's folder has the authority (``ca.pem``, ``ca.key``) and a certificate issued by it
(``cert.pem``, ``tls.pem``). Only clients rely on it: nodes recognize each other by their own keys
(``crypto/peer_tls.py``).
"""

from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from node.client.errors import CommandError
from node.command.options import OwnedHome
from node.command.output import Output
from node.common.platform.installation import helm_release
from node.config import Config, StoredConfig
from node.crypto import authority
from node.crypto.authority import Authority, read_authorities, read_certificates
from node.crypto.key_files import locked
from node.crypto.keys import KeyRefused
from node.crypto.validity import Validity, helm_remedy
from node.storage.files import write_private_text

CA = authority.CA
CA_KEY = authority.CA_KEY
CERTIFICATE = "cert.pem"
KEY = "tls.pem"


def create(*folders: Path) -> None:
    """Creates a certificate authority, and writes a copy of it to each folder."""
    made = Authority.new()
    for folder in folders:
        write_private_text(folder / CA_KEY, made.private)
        write_private_text(folder / CA, made.certificate.public_bytes(Encoding.PEM))


def issue(folder: Path, hosts: Iterable[str]) -> x509.Certificate:
    """Writes a certificate for these names or IP addresses, signed by the folder's CA. Raises
    ``CommandError``."""
    return _issue(hosts, folder / CERTIFICATE, folder / KEY)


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
    if file.exists() and not _is_from_folders_ca(file):
        raise CommandError(f"{file} was not issued by the cluster's CA: ask its issuer to renew it")
    hosts = hosts_of(config)
    _issue(hosts, file, key)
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


def hosts_of(config: Config) -> list[str]:
    """Returns the names that the node's certificate must cover."""
    return sorted(
        {
            *(urlsplit(url).hostname or "" for url in (config.urls[config.me], config.client_url)),
            *config.host_names,
        }
    )


def _issue(hosts: Iterable[str], file: Path, key: Path) -> x509.Certificate:
    try:
        with locked(file.parent):
            return _signer(file).issue(map(_alternative_name, hosts), file, key)
    except KeyRefused as refused:
        raise CommandError(str(refused)) from refused
    except OSError as error:
        advice = (
            "run this where that folder is writable "
            "(see: gitquorum manual run/keys#read-only-key-folders)"
        )
        raise CommandError(f"cannot write to {file.parent}: {error.strerror}; {advice}") from error


def _signer(file: Path) -> Authority:
    """During a rotation, the CA of the present certificate signs.
    Without such a certificate, the old CA does."""
    signers: list[Authority] = []
    with suppress(KeyRefused):
        signers = [each for each in read_authorities(file.parent) if each.key]
        present = read_certificates(file)[0]
        signers.sort(key=lambda each: not each.has_issued(present))
    if not signers:
        raise CommandError(
            f"{file.parent} has no usable {CA} and {CA_KEY}: copy both files from another node"
        )
    return signers[0]


def in_use(folder: Path) -> bool:
    """Whether the folder's certificate was issued by the folder's CA. An operator may have replaced
    the certificate."""
    return _is_from_folders_ca(folder / CERTIFICATE)


def _is_from_folders_ca(file: Path) -> bool:
    try:
        certificate = read_certificates(file)[0]
        return any(
            Authority(each, b"").has_issued(certificate)
            for each in read_certificates(file.with_name(CA))
        )
    except KeyRefused:
        return False


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host.encode("idna").decode())
