"""Builds every TLS context, so that all of them make the same checks.

A certificate is accepted if git and curl would accept it. Python's default context also enforces
RFC 5280 strictly, and refuses a CA without ``keyUsage``, which is what ``openssl req -x509`` makes.
A plain context refuses a trusted intermediate CA whose root it lacks.

Commands import this module, so it needs only the standard library.
"""

import os
import ssl
from functools import lru_cache

NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. Python does not define this constant."""


def client_context(also: str = "") -> ssl.SSLContext:
    """Returns a context that trusts the system's CAs or ``SSL_CERT_FILE``, and the PEM certificates
    in ``also``. It reads files. Raises ``ssl.SSLError`` if a certificate is damaged."""
    context = with_usual_checks(ssl.create_default_context())
    if also:
        context.load_verify_locations(cadata=also)
    return context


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
