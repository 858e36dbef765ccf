"""``/-/ssh`` and ``/-/ca``: publish the SSH host keys and the certificates of the cluster's own CA,
without authentication.

A client can trust the keys if it fetches them over TLS, and a certificate if it already knows the
fingerprint.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.serialization import Encoding
from fastapi import Request, Response

from api.authorization import EVERYBODY
from api.rest.answers import answer
from api.rest.openapi import documented
from api.rest.router import ServiceRoutes, route
from node.common.answers.nodes import Authorities, Ssh
from node.common.crypto.authority import CA, read_certificates
from node.common.crypto.certificates import issued_by_cluster
from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.crypto.keys import KeyRefused
from node.common.text.hosts import canonical_host

SSH_PATH = "/-/ssh"


class PublicKeyRoutes(ServiceRoutes):
    tag = "health"
    has_etags = False

    @route("GET", SSH_PATH, EVERYBODY)
    @documented("hostKeys", {200: Ssh}, has_text=True)
    async def host_keys(self, request: Request) -> Response:
        """List the host keys as `known_hosts` lines.
        The response is text with fingerprints, unless `Accept` asks for JSON."""
        url = urlsplit(self._config.ssh_url)
        name = canonical_host(url.hostname or "")
        host = name if url.port in (None, 22) else f"[{name}]:{url.port}"
        keys = self._service.status.state().host_keys
        lines = [f"{host} {key}" for key in keys]
        if "application/json" in request.headers.get("accept", ""):
            return answer(Ssh(url=self._config.ssh_url, known_hosts=lines))
        remarks = [f"# {key.partition(' ')[0]} {fingerprint_of_line(key)}" for key in keys] or [
            "# SSH is off on this node"
        ]
        return Response(
            "".join(f"{line}\n" for line in (*remarks, *lines)),
            media_type="text/plain",
            headers={"Cache-Control": "no-store"},
        )

    @route("GET", "/-/ca", EVERYBODY)
    @documented("authorities", {200: Authorities})
    async def authorities(self) -> Response:
        """List the certificates of the cluster's own CA, as `gitquorum login --ca-fingerprint`
        does."""
        certificate = self._config.tls_certificate
        return answer(
            Authorities(
                certificates=await asyncio.to_thread(_own_authorities, certificate)
                if certificate
                else []
            )
        )


def _own_authorities(certificate: Path) -> list[str]:
    with suppress(KeyRefused, OSError):
        if issued_by_cluster(certificate.read_bytes()):
            return [
                each.public_bytes(Encoding.PEM).decode()
                for each in read_certificates(certificate.with_name(CA))
            ]
    return []
