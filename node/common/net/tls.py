"""Builds every TLS context, so that all of them make the same checks.

A certificate is accepted if git and curl would accept it. Python's default context also enforces
RFC 5280 strictly, and refuses a CA without ``keyUsage``, which is what ``openssl req -x509`` makes.
A plain context refuses a trusted intermediate CA whose root it lacks.

Python's default CAs are those of the OpenSSL that it was built with. For conda-forge's Python, that
is a bundle of its own, which lacks the CAs that an admin has added to the machine. ``truststore``
does not help on Linux, because it prefers those defaults too.

Commands import this module, so it needs only the standard library.
"""

import os
import ssl
import sys
from contextlib import suppress
from functools import lru_cache

NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. Python does not define this constant."""
MACHINE_BUNDLES: tuple[str, ...] = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Alpine, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora, RHEL
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",
)
MACHINE_FOLDER = "/etc/ssl/certs"


def client_context(also: str = "") -> ssl.SSLContext:
    """Returns a context that trusts the machine's CAs, and the PEM certificates in ``also``.
    It reads files. Raises ``ssl.SSLError`` if a certificate in ``also`` is damaged."""
    context = trusting_only(also)
    add_machine_cas(context)
    return context


def add_machine_cas(context: ssl.SSLContext) -> None:
    """Makes a context trust the machine's store. As in OpenSSL, ``SSL_CERT_FILE`` replaces the
    store's bundle, ``SSL_CERT_DIR`` replaces its folder, and an unreadable file adds nothing."""
    bundle = machine_bundle()
    if bundle is None:
        context.load_default_certs()
        return
    with suppress(OSError):
        context.load_verify_locations(cafile=os.environ.get("SSL_CERT_FILE") or bundle)
    context.load_verify_locations(capath=os.environ.get("SSL_CERT_DIR") or MACHINE_FOLDER)


def machine_bundle() -> str | None:
    """Returns the file in which a Linux distribution keeps the trusted CAs, if there is one."""
    bundles = MACHINE_BUNDLES if sys.platform == "linux" else ()
    return next(filter(os.path.isfile, bundles), None)


def machine_folder() -> str | None:
    """Returns the folder with one file for each trusted CA, if there is one."""
    return MACHINE_FOLDER if machine_bundle() else ssl.get_default_verify_paths().capath


def shared_context(also: str = "") -> ssl.SSLContext:
    """Returns a cached ``client_context``, which the caller must not change.
    Loading the system's CAs takes longer than a request."""
    return _shared(also, os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"))


@lru_cache(maxsize=4)
def _shared(also: str, *_settings: str | None) -> ssl.SSLContext:
    return client_context(also)


def trusting_only(certificates: str | bytes = "") -> ssl.SSLContext:
    """Returns a context that trusts nothing but these certificates: PEM as text, DER as bytes."""
    context = with_usual_checks(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    if certificates:
        context.load_verify_locations(cadata=certificates)
    return context


def peer_context() -> ssl.SSLContext:
    """Returns the context for connections to peers. It accepts expired certificates: messages are
    signed by the keys in ``members``, and a missed renewal must not stop the cluster."""
    context = client_context()
    context.verify_flags |= NO_CHECK_TIME
    return context


def unverified_context() -> ssl.SSLContext:
    """Returns a context that skips certificate checks.
    Use it only for signed messages that are public or encrypted."""
    context = trusting_only()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def server_context() -> ssl.SSLContext:
    """Returns a server's context, which has no certificate yet."""
    context = with_usual_checks(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    context.options |= ssl.OP_NO_RENEGOTIATION
    return context


def with_usual_checks(context: ssl.SSLContext) -> ssl.SSLContext:
    """Gives a context the checks of git and curl, and returns it."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
