"""A private certificate authority, so that a new cluster serves its clients over TLS without any other tool.

Every node's folder has the authority (``ca.pem``, ``ca.key``) and a certificate issued by it (``cert.pem``, ``tls.pem``). Only
clients rely on it: nodes recognize each other by their own keys (``crypto/peer_tls.py``).
"""

import os
import secrets
from collections.abc import Iterable
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from node.command.local.home import Home, write_private_text
from node.command.output import CommandError, Output
from node.config import Config
from node.crypto.certificates import AUTHORITY_NAME, common_name, draft, private_pem

CA, CA_KEY, CERTIFICATE, KEY = "ca.pem", "ca.key", "cert.pem", "tls.pem"
AUTHORITY_DAYS = 20 * 365
CERTIFICATE_DAYS = 820
"""macOS rejects a server certificate that is valid for more than 825 days."""


def create(*folders: Path) -> None:
    """Writes one new authority to all these folders."""
    key, name = ec.generate_private_key(ec.SECP256R1()), common_name(f"{AUTHORITY_NAME} {secrets.token_hex(4)}")
    certificate = draft(name, key.public_key(), name, AUTHORITY_DAYS, ca=True).sign(key, SHA256())
    for folder in folders:
        write_private_text(folder / CA_KEY, private_pem(key))
        write_private_text(folder / CA, certificate.public_bytes(Encoding.PEM))


def issue(folder: Path, hosts: Iterable[str]) -> x509.Certificate:
    """Writes a certificate for these names or IP addresses, signed by the folder's authority. Raises ``CommandError``."""
    try:
        authority = _read(folder / CA)
        signer = load_pem_private_key((folder / CA_KEY).read_bytes(), password=None)
        if not isinstance(signer, ec.EllipticCurvePrivateKey) or signer.public_key() != authority.public_key():
            raise ValueError("the key does not match")
    except (OSError, ValueError, TypeError) as error:
        raise CommandError(f"{folder} has no usable {CA} and {CA_KEY}: copy both from another node") from error
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = (
        draft(common_name("gitquorum"), key.public_key(), authority.subject, CERTIFICATE_DAYS, ca=False)
        .add_extension(x509.SubjectAlternativeName(map(_alternative_name, hosts)), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
        .sign(signer, SHA256())
    )
    owner = (folder / CA_KEY).stat()
    for name, content in ((KEY, private_pem(key)), (CERTIFICATE, certificate.public_bytes(Encoding.PEM))):
        write_private_text(folder / name, content)
        if (folder / name).stat().st_uid != owner.st_uid:  # root renews for the service's user
            os.chown(folder / name, owner.st_uid, owner.st_gid, follow_symlinks=False)
    return certificate


def renew(home: Home, output: Output) -> None:
    """``gitquorum renew-certificate``. Raises ``CommandError``."""
    if not home.config.is_file():
        raise CommandError(f"{home.folder} has no node.toml: run this on a node's machine, with -C /srv/gitquorum")
    if (home.folder / CERTIFICATE).exists() and not in_use(home.folder):
        raise CommandError(f"{home.folder / CERTIFICATE} was not issued by the cluster's CA: renew it with its own issuer")
    config = Config.from_file(home.config)
    hosts = sorted({urlsplit(url).hostname or "" for url in (config.urls[config.me], config.client_url)} | {*config.host_names})
    expires = issue(home.folder, hosts).not_valid_after_utc.date().isoformat()
    output.result({"hosts": hosts, "expires": expires}, f"new certificate for {', '.join(hosts)}, valid until {expires}")


def in_use(folder: Path) -> bool:
    """Whether the folder's certificate comes from its authority. An operator may have replaced it."""
    try:
        _read(folder / CERTIFICATE).verify_directly_issued_by(_read(folder / CA))
    except (OSError, ValueError, TypeError, InvalidSignature):
        return False
    return True


def _read(path: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(path.read_bytes())


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host.encode("idna").decode())
