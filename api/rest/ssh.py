"""``/-/ssh``: publishes the SSH host keys without authentication. Clients can trust the keys if they fetch them over TLS."""

from urllib.parse import urlsplit

from fastapi import Request, Response

from api.rest.answers import answer
from api.rest.openapi import COMMON_PROBLEMS, documented
from api.rest.router import RestRouter
from node.access.ssh_keys import fingerprint_of_line
from node.answers.nodes import Ssh
from node.common.text.hosts import canonical_host
from node.config import Config
from node.facade import Service

PATH = "/-/ssh"


class SshRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["health"])
        responses = documented({200: Ssh}, COMMON_PROBLEMS)
        responses[200]["content"]["text/plain"] = {"schema": {"type": "string"}}
        self.router.add("GET", PATH, self.host_keys, "hostKeys", responses)

    async def host_keys(self, request: Request) -> Response:
        """List the host keys as `known_hosts` lines. The response is text with fingerprints, unless `Accept` asks for JSON."""
        url = urlsplit(self._config.ssh_url)
        name = canonical_host(url.hostname or "")
        host = name if url.port in (None, 22) else f"[{name}]:{url.port}"
        keys = self._service.status.state().host_keys
        lines = [f"{host} {key}" for key in keys]
        if "application/json" in request.headers.get("accept", ""):
            return answer(Ssh(url=self._config.ssh_url, known_hosts=lines))
        remarks = [f"# {key.partition(' ')[0]} {fingerprint_of_line(key)}" for key in keys] or ["# SSH is off on this node"]
        return Response(
            "".join(f"{line}\n" for line in (*remarks, *lines)), media_type="text/plain", headers={"Cache-Control": "no-store"}
        )
