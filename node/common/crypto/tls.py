"""This node's TLS certificate.

The certificate serves clients and peers on the node's one port. The certificate's files are read
again when they change; open connections keep the old certificate.
"""

import math
import os
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import structlog
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from node.common.crypto import renewal
from node.common.crypto.authority import CA, CA_KEY
from node.common.crypto.key_files import state_of
from node.common.crypto.keys import KeyRefused
from node.common.crypto.validity import Validity
from node.common.net.tls import server_context
from node.common.text.files import InvalidFile, read_text
from node.protocol.model.times import Now

POLL_S = 1.0
"""The minimum interval between checks of the files."""

_TOO_WEAK = {
    "EE_KEY_TOO_SMALL": "its key is too short",
    "CA_KEY_TOO_SMALL": "the key of its CA is too short",
    "CA_MD_TOO_WEAK": "it is signed with an outdated hash function",
}

log = structlog.get_logger(__name__)


class CertificateRefused(ValueError):
    """The certificate or its key cannot be used; the message names the file and the reason."""


class ServerCertificate:
    """A certificate and its private key, both PEM files."""

    def __init__(self, certificate: Path, key: Path) -> None:
        """Raises ``CertificateRefused``."""
        self._certificate = certificate
        self._key = key
        self._seen = self._state()
        self._context, self._validity = self._load()
        self._refusal = ""
        self._checked_at = time.monotonic()

    @property
    def context(self) -> ssl.SSLContext:
        """The TLS context for the next connection."""
        self._reload_if_changed()
        return self._context

    @property
    def validity(self) -> Validity:
        """The dates of the certificate used for new connections."""
        self._reload_if_changed()
        return self._validity

    @property
    def ends_at(self) -> datetime:
        return self.validity.ends_at

    def problem(self, at: datetime | None = None) -> str:
        """Describes what the operator must fix soon, as of ``at`` or now.
        Returns an empty string if there is nothing."""
        found = self.validity.finding(at or datetime.now(UTC))
        if self._refusal:
            return f"{self._refusal}; the old certificate is still in use"
        return f"{found.detail}: {found.fix}" if found else ""

    def renew_if_due(self, now: Now) -> x509.Certificate | None:
        """Blocks. See ``renewal.renew_if_due``."""
        return renewal.renew_if_due(self._certificate, self._key, now)

    def _reload_if_changed(self) -> None:
        """Reloads the files if they have changed.
        The old pair stays in use until the new certificate and key match."""
        now = time.monotonic()
        if now - self._checked_at < POLL_S:
            return
        self._checked_at = now
        seen = self._state()
        if seen == self._seen:
            return
        self._seen = seen

        before = self._validity.certificate
        try:
            self._context, self._validity = self._load()
        except CertificateRefused as refused:
            self._refusal = str(refused)
            log.warning("new certificate refused", reason=str(refused))
        else:
            self._refusal = ""
            if self._validity.certificate != before:
                log.info("new certificate in use", ends=self._validity.ends_at.isoformat())

    def _state(self) -> tuple[tuple[int, int, int] | None, ...]:
        ca = self._certificate.with_name(CA)
        ca_key = self._certificate.with_name(CA_KEY)
        return tuple(state_of(file) for file in (self._certificate, self._key, ca, ca_key))

    def _load(self) -> tuple[ssl.SSLContext, Validity]:
        context = server_context()
        try:
            x509.load_pem_x509_certificates(read_text(self._certificate, errors="replace").encode())
            with _for_openssl(self._certificate) as certificate, _for_openssl(self._key) as key:
                # Without a password, OpenSSL would prompt on the terminal.
                context.load_cert_chain(certificate, key, password="")
            return context, Validity.of(self._certificate)
        except (InvalidFile, KeyRefused) as error:
            raise CertificateRefused(str(error)) from error
        except ssl.SSLError as error:
            raise CertificateRefused(_fault_of(self._certificate, self._key, error)) from error
        except OSError as error:
            raise CertificateRefused(
                f"{error.filename or self._key} cannot be read: {error.strerror}"
            ) from error
        except ValueError as error:
            raise CertificateRefused(
                f"tls_certificate: {self._certificate} is not a certificate in PEM format"
            ) from error


def _fault_of(certificate: Path, key: Path, error: ssl.SSLError) -> str:
    """Says which of the two files OpenSSL has refused, and why. Its own error names neither."""
    try:
        chain = read_text(certificate, errors="replace")
        certificates = x509.load_pem_x509_certificates(chain.encode())
        private = load_pem_private_key(read_text(key, errors="replace").encode(), None)
        matches = [each.public_key() == private.public_key() for each in certificates]
    except OSError, ValueError, TypeError, UnsupportedAlgorithm:
        return f"tls_key: {key} is not an unencrypted private key in PEM"
    if not any(matches):
        return f"tls_key: {key} does not belong to {certificate}"
    if "----------BEGIN" in chain:
        fault = "has two certificates without a line break between them; add one before -----BEGIN"
    elif not matches[0]:
        fault = "must begin with the node's own certificate, followed by those of its CAs"
    elif error.reason in _TOO_WEAK:
        fault = f"is too weak for clients: {_TOO_WEAK[error.reason]}"
    else:
        fault = "is not valid PEM; check that every BEGIN and END line stands alone"
    return f"tls_certificate: {certificate} {fault}"


@contextmanager
def _for_openssl(path: Path) -> Iterator[Path]:
    """Yields a path that ``ssl`` can read.
    A file that needs decoding is served through a pipe, so no key is copied to disk."""
    content = read_text(path, errors="replace").encode()
    if content == path.read_bytes().replace(b"\r\n", b"\n"):
        yield path
        return
    with piped(content) as pipe:
        yield pipe or path


@contextmanager
def piped(content: bytes) -> Iterator[Path | None]:
    """Yields a path from which ``content`` can be read once, or ``None`` if the content does not
    fit into a pipe."""
    reader, writer = os.pipe()
    with open(reader, "rb"):
        with open(writer, "wb", buffering=0) as pipe:
            os.set_blocking(writer, False)
            complete = pipe.write(content) == len(content)
        yield Path(f"/dev/fd/{reader}") if complete else None


def expired_on(certificate: Mapping[str, Any]) -> str:
    """Returns the date on which a peer's certificate expired, or an empty string if it has not."""
    ends = certificate.get("notAfter")
    ends_at = ssl.cert_time_to_seconds(ends) if ends else math.inf
    return time.strftime("%Y-%m-%d", time.gmtime(ends_at)) if ends_at <= time.time() else ""
