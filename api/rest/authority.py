"""``/-/ca``: publishes the certificates of the cluster's own CA. A client can trust one whose fingerprint it already knows."""

import asyncio
from contextlib import suppress
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding
from fastapi import Response

from api.rest.answers import answer
from api.rest.openapi import COMMON_PROBLEMS, documented
from api.rest.router import RestRouter
from node.answers.nodes import Authorities
from node.config import Config
from node.crypto.authority import CA, read_certificates
from node.crypto.certificates import issued_by_cluster
from node.crypto.keys import KeyRefused


class AuthorityRoutes:
    def __init__(self, config: Config) -> None:
        self._config = config
        self.router = RestRouter(tags=["health"])
        self.router.add("GET", "/-/ca", self.authorities, "authorities", documented({200: Authorities}, COMMON_PROBLEMS))

    async def authorities(self) -> Response:
        """List the certificates of the cluster's own CA, as `gitquorum login --ca-fingerprint` does."""
        certificate = self._config.tls_certificate
        return answer(Authorities(certificates=await asyncio.to_thread(_own_authorities, certificate) if certificate else []))


def _own_authorities(certificate: Path) -> list[str]:
    with suppress(KeyRefused, OSError):
        if issued_by_cluster(certificate.read_bytes()):
            return [each.public_bytes(Encoding.PEM).decode() for each in read_certificates(certificate.with_name(CA))]
    return []
