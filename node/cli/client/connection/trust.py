"""Manages the trusted certificate authorities, both for a command's own requests and for its git
subprocesses."""

import atexit
import os
import re
import ssl
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from hashlib import sha256
from pathlib import Path

from node.cli.client import store
from node.cli.client.errors import CommandError, Exit
from node.common.net.tls import machine_folder, shared_context
from node.common.text.files import decode, read_limited
from node.common.text.shell import quoted

CERTIFICATE = re.compile(
    r"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----", re.ASCII
)
_chosen: list[Path | None] = []
_local: list[tuple[Path, Callable[[str], bool]]] = []


@contextmanager
def trusting(file: Path | None) -> Iterator[None]:
    """Uses this CA for every node, including those that have no saved login."""
    _chosen.append(file)
    try:
        yield
    finally:
        _chosen.pop()


@contextmanager
def trusting_own(file: Path, is_member: Callable[[str], bool]) -> Iterator[None]:
    """Trusts the cluster's own CA for the members' URLs.
    Commands use this when they run on a node's machine."""
    _local.append((file, is_member))
    try:
        yield
    finally:
        _local.pop()


def ca_file(url: str) -> Path | None:
    if not url.startswith("https:"):
        return None
    if _chosen and _chosen[-1]:
        return _chosen[-1]
    for file, is_member in _local:
        if is_member(url):
            return file
    login = store.find(url)
    if login and login.ca_file.exists():
        return login.ca_file
    return named_file()


def named_file() -> Path | None:
    named = os.environ.get("SSL_CERT_FILE") or os.environ.get("GIT_SSL_CAINFO")
    return Path(named) if named and os.access(named, os.R_OK) and os.path.isfile(named) else None


@cache
def _joined(*files: Path) -> Path:
    """git takes only one file. It is closed, because on Windows git could not open it otherwise."""
    content = b"\n".join(map(_plain, files))
    with tempfile.NamedTemporaryFile(prefix="gitquorum-ca-", delete=False) as joined:
        path = Path(joined.name)
        atexit.register(path.unlink, missing_ok=True)
        joined.write(content)
    return path


def _plain(file: Path) -> bytes:
    """Returns a PEM file in UTF-8 with LF line endings, which git's TLS library needs."""
    return decode(file.read_bytes(), file, errors="replace").encode()


def git_settings(url: str) -> list[tuple[str, str]]:
    """Returns git settings that point to the CA certificates.
    Most builds of git ignore OpenSSL's environment variables."""
    file = ca_file(url)
    folder = os.environ.get("SSL_CERT_DIR")
    # Any member may have a certificate from another CA instead.
    if any(file == own for own, _ in _local):
        folder = folder or machine_folder()
        named = named_file() if file else None
        if file and named:
            file = _joined(file, named)
    with suppress(OSError):  # git reports a file that it cannot read.
        if file and _plain(file) != file.read_bytes():
            file = _joined(file)
    settings = {"sslCAInfo": file, "sslCAPath": folder}
    return [
        (f"http.{url}.{name}", os.path.abspath(path))
        for name, path in settings.items()
        if url and path
    ]


def tls_context(url: str) -> ssl.SSLContext:
    file = ca_file(url)
    certificates = ""
    # If the CA file is unreadable, the system's CAs may be enough.
    with suppress(CommandError, OSError, ValueError):
        certificates = read_ca(file) if file else ""
    return shared_context(certificates)


def fingerprint_of(certificate: str) -> str:
    """Returns the SHA-256 fingerprint of one PEM certificate. Raises ``ValueError``."""
    return f"sha256:{sha256(ssl.PEM_cert_to_DER_cert(certificate)).hexdigest()}"


def read_ca(path: Path) -> str:
    """The certificates in a PEM or DER file, as PEM."""
    with path.open("rb") as file:
        content = read_limited(file, path)
    if content.startswith(b"\x30\x82"):
        return ssl.DER_cert_to_PEM_cert(content)
    found = CERTIFICATE.findall(decode(content, path, errors="replace"))
    if found:
        return "\n".join(found) + "\n"
    # Dropping its trust settings could trust a CA that the file rejects.
    if b"BEGIN TRUSTED CERTIFICATE" in content:
        advice = (
            f"convert the CA's certificate with: openssl x509 -in {quoted(path)} -out plain-ca.pem"
        )
        raise CommandError(
            f"{path} has OpenSSL's trust settings, which are not supported; {advice}", Exit.USAGE
        )
    raise CommandError(f"{path} contains no certificate in PEM or DER format", Exit.USAGE)
