"""Common code for the X.509 certificates that gitquorum creates.
The certificates pass OpenSSL's strict verification."""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import (
    CertificatePublicKeyTypes,
    PrivateKeyTypes,
)
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from node.common.text.files import decode

AUTHORITY_NAME = "gitquorum CA"
OTHER_CA = "other-ca-expected"
"""A file beside a certificate of the cluster's CA, which only stands in for one of another CA."""


def issued_by_cluster(certificate: bytes) -> bool:
    """Whether a PEM certificate was issued by a CA created by ``gitquorum init``."""
    pem = decode(certificate, "the certificate", errors="replace").encode()
    try:
        return (
            x509.load_pem_x509_certificate(pem)
            .issuer.rfc4514_string()
            .startswith(f"CN={AUTHORITY_NAME} ")
        )
    except ValueError:
        return False


def draft(
    subject: x509.Name,
    key: CertificatePublicKeyTypes,
    issuer: x509.Name,
    days: int,
    *,
    ca: bool,
    at: datetime | None = None,
) -> x509.CertificateBuilder:
    """Builds an unsigned certificate.
    It is valid from the day before ``at`` or now, to allow for clocks that are behind."""
    start = (at or datetime.now(UTC)) - timedelta(days=1)
    usage = x509.KeyUsage(
        digital_signature=not ca,
        key_cert_sign=ca,
        crl_sign=ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder(
            issuer, subject, key, x509.random_serial_number(), start, start + timedelta(days=days)
        )
        .add_extension(x509.BasicConstraints(ca=ca, path_length=0 if ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def common_name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def private_pem(key: PrivateKeyTypes) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
