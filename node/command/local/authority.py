"""A private certificate authority, so that a new cluster serves its clients over TLS without any other tool.

Every node's folder has the authority (``ca.pem``, ``ca.key``) and a certificate issued by it (``cert.pem``, ``tls.pem``). Only
clients rely on it: nodes recognize each other by their own keys (``crypto/peer_tls.py``).
"""

from collections.abc import Iterable
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from node.command.local.home import Home, write_private_text
from node.command.output import CommandError, Output
from node.config import Config
from node.crypto import authority
from node.crypto.authority import Authority, read_authorities, read_certificates
from node.crypto.keys import KeyRefused

CA, CA_KEY, CERTIFICATE, KEY = authority.CA, authority.CA_KEY, "cert.pem", "tls.pem"


def create(*folders: Path) -> None:
    """Creates a certificate authority, and writes a copy of it to each folder."""
    made = Authority.new()
    for folder in folders:
        write_private_text(folder / CA_KEY, made.private)
        write_private_text(folder / CA, made.certificate.public_bytes(Encoding.PEM))


def issue(folder: Path, hosts: Iterable[str]) -> x509.Certificate:
    """Writes a certificate for these names or IP addresses, signed by the folder's CA. During a rotation, the old CA signs.

    Raises ``CommandError``.
    """
    try:
        signer = next(each for each in read_authorities(folder) if each.key)
    except (KeyRefused, StopIteration) as error:
        raise CommandError(f"{folder} has no usable {CA} and {CA_KEY}: copy both files from another node") from error
    return signer.issue(map(_alternative_name, hosts), folder / CERTIFICATE, folder / KEY)


def renew(home: Home, output: Output) -> None:
    """Issue a new TLS certificate for this node from the cluster's own CA. Needs no restart."""
    if not home.config.is_file():
        raise CommandError(f"{home.folder} has no node.toml: run this on a node's machine, with -C /srv/gitquorum")
    if (home.folder / CERTIFICATE).exists() and not in_use(home.folder):
        raise CommandError(f"{home.folder / CERTIFICATE} was not issued by the cluster's CA: ask its issuer to renew it")
    config = Config.from_file(home.config)
    hosts = sorted({urlsplit(url).hostname or "" for url in (config.urls[config.me], config.client_url)} | {*config.host_names})
    expires = issue(home.folder, hosts).not_valid_after_utc.date().isoformat()
    output.result({"hosts": hosts, "expires": expires}, f"new certificate for {', '.join(hosts)}, valid until {expires}")


def in_use(folder: Path) -> bool:
    """Whether the folder's certificate was issued by the folder's CA. An operator may have replaced the certificate."""
    try:
        certificate = read_certificates(folder / CERTIFICATE)[0]
        return any(Authority(each, b"").has_issued(certificate) for each in read_certificates(folder / CA))
    except KeyRefused:
        return False


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host.encode("idna").decode())
