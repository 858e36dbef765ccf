"""The files of the cluster's own certificate authority.

``ca.pem`` lists the trusted authorities: normally one, but during a rotation the old one followed
by the new one. ``ca.key`` contains their private keys, in any order, so a key can be stored before
its authority is listed and after it is unlisted.
"""

import re
import secrets
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from node.common.crypto.certificates import (
    AUTHORITY_NAME,
    common_name,
    draft,
    issued_by_cluster,
    private_pem,
)
from node.common.crypto.key_files import replace_file
from node.common.crypto.keys import KeyRefused
from node.common.text.files import read_text

CA = "ca.pem"
CA_KEY = "ca.key"
AUTHORITY_DAYS = 20 * 365
CERTIFICATE_DAYS = 820
"""macOS rejects a server certificate that is valid for more than 825 days."""

_PRIVATE = re.compile(
    rb"-----BEGIN (?:EC )?PRIVATE KEY-----.*?-----END (?:EC )?PRIVATE KEY-----", re.DOTALL
)


class Authority:
    """An authority's certificate, and its private key if that is known."""

    def __init__(self, certificate: x509.Certificate, keys: bytes) -> None:
        """``keys`` contains private keys in PEM format.
        Keys that do not match the certificate are ignored."""
        self.certificate = certificate
        matching = (key for key in _keys_in(keys) if key.public_key() == certificate.public_key())
        self.key = next(matching, None)

    @classmethod
    def new(cls) -> Authority:
        key = ec.generate_private_key(ec.SECP256R1())
        name = common_name(f"{AUTHORITY_NAME} {secrets.token_hex(4)}")
        unsigned = draft(name, key.public_key(), name, AUTHORITY_DAYS, ca=True)
        return cls(unsigned.sign(key, SHA256()), private_pem(key))

    @classmethod
    def decode(cls, pem: bytes) -> Authority:
        return cls(x509.load_pem_x509_certificate(pem), pem)

    def encode(self) -> bytes:
        return self.certificate.public_bytes(Encoding.PEM) + self.private

    @property
    def private(self) -> bytes:
        return private_pem(self.key) if self.key else b""

    @property
    def fingerprint(self) -> str:
        return self.certificate.fingerprint(SHA256()).hex()[:16]

    def has_issued(self, certificate: x509.Certificate) -> bool:
        try:
            certificate.verify_directly_issued_by(self.certificate)
        except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
            return False
        return True

    def issue(
        self,
        names: Iterable[x509.GeneralName],
        certificate_file: Path,
        key_file: Path,
        at: datetime | None = None,
    ) -> x509.Certificate:
        """Writes a certificate that is valid from ``at`` or now. Raises ``KeyRefused`` and
        ``OSError``.

        If this CA issued the present certificate, the TLS key stays, so the two files match at
        every moment. Otherwise a new key is written first, and ``renewal.repair_pair`` completes
        the pair after a crash.
        """
        if self.key is None:
            raise KeyRefused(
                f"the CA's private key was not found in {certificate_file.with_name(CA_KEY)}"
            )

        kept = None
        with suppress(KeyRefused):
            if self.has_issued(read_certificates(certificate_file)[0]):
                kept = read_tls_key(key_file)
        key = kept or ec.generate_private_key(ec.SECP256R1())

        subject = common_name("gitquorum")
        issuer = self.certificate.subject
        issuer_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        certificate = (
            draft(subject, key.public_key(), issuer, CERTIFICATE_DAYS, ca=False, at=at)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .add_extension(issuer_key_id, critical=False)
            .sign(self.key, SHA256())
        )

        if kept is None:
            replace_file(key_file, private_pem(key))
        replace_file(certificate_file, certificate.public_bytes(Encoding.PEM), public=True)
        return certificate


def read_authorities(folder: Path) -> list[Authority]:
    """Raises ``KeyRefused``."""
    keys = _read_keys(folder)
    return [Authority(certificate, keys) for certificate in read_certificates(folder / CA)]


def own_issuer(certificate: x509.Certificate, folder: Path) -> Authority | None:
    """Returns the cluster's CA that issued the certificate.
    A CA that an operator has put into ``ca.pem`` does not count."""
    with suppress(KeyRefused):
        if issued_by_cluster(certificate.public_bytes(Encoding.PEM)):
            for authority in read_authorities(folder):
                if authority.has_issued(certificate):
                    return authority
    return None


def names_in(certificate: x509.Certificate) -> list[x509.GeneralName]:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return []
    return list(extension.value)


def write_authorities(
    authorities: Sequence[Authority], certificate_file: Path, key_file: Path, *, switch: bool
) -> None:
    """Installs the CAs on a node. Renews the node's certificate if none of these CAs issued it.

    If ``switch`` is true, only the last CA counts as a valid issuer. ``ca.pem`` is written after
    all files that depend on it, so an interrupted installation can be detected. Raises
    ``KeyRefused`` and ``OSError``.
    """
    folder = certificate_file.parent
    stored = _read_keys(folder)
    authorities = [Authority(each.certificate, each.private + stored) for each in authorities]
    absent = b"".join(
        each.private for each in authorities if Authority(each.certificate, stored).key is None
    )
    if absent:
        replace_file(folder / CA_KEY, stored + absent)

    issuers = authorities[-1:] if switch else authorities
    certificate = read_certificates(certificate_file)[0]
    if not any(each.has_issued(certificate) for each in issuers):
        issuers[0].issue(names_in(certificate), certificate_file, key_file)

    trusted = b"".join(each.certificate.public_bytes(Encoding.PEM) for each in authorities)
    replace_file(folder / CA, trusted, public=True)
    keys = b"".join(each.private for each in authorities)
    if keys:
        replace_file(folder / CA_KEY, keys)


def read_certificates(path: Path) -> list[x509.Certificate]:
    """Raises ``KeyRefused``."""
    try:
        return x509.load_pem_x509_certificates(read_text(path, errors="replace").encode())
    except OSError as error:
        raise KeyRefused(f"{path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise KeyRefused(f"{path} is not a certificate in PEM format") from error


def read_tls_key(path: Path) -> ec.EllipticCurvePrivateKey | None:
    """Returns ``None`` if the file is unreadable, or has no key of the kind that
    ``Authority.issue`` makes."""
    with suppress(OSError, ValueError):
        keys = _keys_in(read_text(path, errors="replace").encode())
        return keys[0] if keys else None
    return None


def _read_keys(folder: Path) -> bytes:
    """Returns the CA's private keys, if present.
    A node can run without these keys, and the Helm chart omits them."""
    try:
        pem = read_text(folder / CA_KEY, errors="replace").encode()
        return b"".join(private_pem(key) for key in _keys_in(pem))
    except OSError, ValueError:
        return b""


def _keys_in(pem: bytes) -> list[ec.EllipticCurvePrivateKey]:
    keys = []
    for block in _PRIVATE.findall(pem):
        with suppress(ValueError, TypeError, UnsupportedAlgorithm):
            keys.append(load_pem_private_key(block, password=None))
    return [key for key in keys if isinstance(key, ec.EllipticCurvePrivateKey)]
