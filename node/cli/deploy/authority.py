"""A private certificate authority, so that a new cluster serves its clients over TLS without any
other tool.

Every node's folder has the authority (``ca.pem``, ``ca.key``) and a certificate issued by it
(``cert.pem``, ``tls.pem``). Only clients rely on it: nodes recognize each other by their own keys
(``crypto/peer_tls.py``).
"""

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from node.cli.client.errors import CommandError
from node.common.crypto import authority
from node.common.crypto.authority import Authority, read_authorities, read_certificates
from node.common.crypto.key_files import locked
from node.common.crypto.keys import KeyRefused
from node.config import Config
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
    return issue_to(hosts, folder / CERTIFICATE, folder / KEY)


def hosts_of(config: Config) -> list[str]:
    """Returns the names that the node's certificate must cover."""
    return sorted(
        {
            *(urlsplit(url).hostname or "" for url in (config.urls[config.me], config.client_url)),
            *config.host_names,
        }
    )


def issue_to(hosts: Iterable[str], file: Path, key: Path) -> x509.Certificate:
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
    return is_from_folders_ca(folder / CERTIFICATE)


def is_from_folders_ca(file: Path) -> bool:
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
