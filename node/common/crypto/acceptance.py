"""Finds out whether clients would accept a certificate, by a TLS handshake in memory.

OpenSSL then applies the same rules as for git and curl, such as those for a certificate's purpose,
its key's size and its CA's constraints.
"""

import ssl
from contextlib import suppress

from cryptography.hazmat.primitives.serialization import Encoding

from node.common.crypto.tls import ServerCertificate
from node.common.net.tls import trusting_only

ROUND_TRIPS_MAX = 4
_INVALID_PURPOSE = 26
"""OpenSSL's ``X509_V_ERR_INVALID_PURPOSE``."""


def refusal_by_all(certificate: ServerCertificate, host: str) -> str:
    """Returns why even a client that trusts the issuer would refuse the certificate, or an empty
    string."""
    validity = certificate.validity
    trusted = validity.issuer or validity.certificate
    client = trusting_only(trusted.public_bytes(Encoding.DER))
    return refusal_by(client, certificate, host)


def refusal_by(client: ssl.SSLContext, certificate: ServerCertificate, host: str) -> str:
    """Returns why this client would refuse the certificate, or an empty string."""
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    client_end = client.wrap_bio(to_client, to_server, server_hostname=host)
    server_end = certificate.context.wrap_bio(to_server, to_client, server_side=True)
    try:
        for _ in range(ROUND_TRIPS_MAX):
            with suppress(ssl.SSLWantReadError):
                client_end.do_handshake()
                return ""
            with suppress(ssl.SSLWantReadError):
                server_end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        if error.verify_code == _INVALID_PURPOSE:
            return "its key usage, or that of its CA, does not allow a TLS server (serverAuth)"
        return error.verify_message
    except ssl.SSLError as error:
        return (error.reason or str(error)).lower().replace("_", " ")
    return "the TLS handshake does not end"
