"""A node on loopback with access control enabled, for testing operator commands."""

import asyncio
from contextlib import contextmanager

from node.cli.client.rest import acting_with, request
from node.records.access.credentials import operators
from tests.support.consent import reusing
from tests.support.in_process.git_server import serve
from tests.support.in_process.runtime import A


class Operated:
    """A client for the node. This client also acts as the credential store for commands."""

    def __init__(self, server):
        self.server = server
        self.git = server.git
        self.url = f"http://127.0.0.1:{server.port}"

    def secret(self, url=""):
        async def sign():  # runs on the node's event loop, because the node uses that loop's clock
            cluster = self.server.service.cluster
            return operators.secret(
                "gitquorum", A, cluster[A].clock.wall_ms() // 1000, cluster.signers[A].sign
            )

        return asyncio.run_coroutine_threadsafe(sign(), self.server.loop).result(60)

    def do(self, method, path, body=None):
        answer = request(self.url, method, reusing(method, path), body=body)
        assert answer.ok, answer
        return answer.body

    def remote(self, name, token=""):
        return self.server.url(name).replace("://", f"://x:{token or self.secret()}@")


@contextmanager
def operated(folder, **settings):
    folder.mkdir(exist_ok=True)
    with serve(folder, access="tokens", **settings) as server:
        node = Operated(server)
        with acting_with(node):
            yield node
