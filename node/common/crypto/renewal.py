"""Renews a node's TLS certificate, if the cluster's own CA issued it.

A renewal keeps the names, the key and the issuing CA. It therefore replaces only ``cert.pem``,
which is atomic, and it leaves a rotation of the CA at the step that it has reached. It holds the
same lock as the commands that change these files.
"""

from contextlib import suppress
from pathlib import Path

from cryptography import x509

from node.common.crypto.authority import names_in, own_issuer, read_certificates, read_tls_key
from node.common.crypto.key_files import locked
from node.common.crypto.keys import KeyRefused
from node.common.crypto.validity import Validity
from node.protocol.model.times import Now


def renew_if_due(certificate_file: Path, key_file: Path, now: Now) -> x509.Certificate | None:
    """Returns the new certificate, or ``None`` if none is needed.
    Raises ``KeyRefused`` and ``OSError``."""
    with locked(certificate_file.parent):
        certificate = read_certificates(certificate_file)[0]
        issuer = own_issuer(certificate, certificate_file.parent)
        if issuer is None or not Validity.of(certificate_file).is_due(now):
            return None
        key = read_tls_key(key_file)
        if not key or key.public_key() != certificate.public_key():
            # An operator may be replacing both.
            raise KeyRefused(f"{key_file} does not belong to {certificate_file}")
        return issuer.issue(names_in(certificate), certificate_file, key_file, now.best)


def repair_pair(certificate_file: Path, key_file: Path) -> bool:
    """Certifies the key in ``key_file`` if a crash left it beside the previous certificate, which
    can happen when the CA changes. Returns whether it did. Errors are ignored, because loading the
    pair reports them."""
    with suppress(KeyRefused, OSError, ValueError), locked(certificate_file.parent):
        certificate = read_certificates(certificate_file)[0]
        key = read_tls_key(key_file)
        if key and key.public_key() != certificate.public_key():
            issuer = own_issuer(certificate, certificate_file.parent)
            if issuer:
                issuer.issue(names_in(certificate), certificate_file, key_file)
                return True
    return False
