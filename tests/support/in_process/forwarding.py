"""Four in-process nodes with three copies per repository.
Each has a real HTTP server, so that requests can be forwarded."""

import asyncio
import ssl
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

from api.app import create_app
from api.forwarding.upstream import Upstream
from api.git.smart_http import SmartHttp
from api.request_log import RequestLog
from api.server.connection import Connections
from api.server.server import listen, serve
from api.ssh.call import SshContext
from api.web.app import Web
from node.config.keys import server_certificate
from node.protocol.model.names import RepositoryName
from tests.support.fakes.service import make_config
from tests.support.in_process.runtime import OPERATOR, A, B, C, InProcessCluster
from tests.support.in_process.site import WebSite
from tests.support.values.certificates import certify
from tests.support.waiting import until

NODES = (A, B, C, "node-4")


class ForwardingSite(WebSite):
    def __init__(self, cluster, folder, tls=None):
        self.tls = tls
        """The context of a TLS client, if the servers use TLS."""
        self.ssh_contexts = {}
        self.servers = {}
        self.forwarded = []
        """The receiver of each forwarded request."""
        self.faults = {}
        """Maps each node to a middleware for incoming forwarded requests:
        ``fault(app, scope, receive, send)``."""
        self.cuts = {node: asyncio.Event() for node in cluster.nodes}
        """One event per node.
        Setting the event drops that node's connections and closes its port."""
        self.stops = {node: asyncio.Event() for node in cluster.nodes}
        """One event per node.
        Setting the event shuts down that node's server gracefully, like SIGTERM."""
        super().__init__(cluster, folder)

    def _app(self, node):
        service = self.cluster[node].service
        config = self.cluster.config(node)
        git = SmartHttp(service, config)
        upstream = Upstream(service.routing, lambda _: self.tls)
        ssh = self.ssh_contexts[node] = SshContext(
            service, config, RequestLog(), git.budget, git.rate_limiter, upstream
        )
        web = Web(service, config, self.workers[node])
        app = create_app(
            service,
            config,
            smart_http=git,
            web=web,
            request_log=ssh.request_log,
            upstream=upstream,
            ssh=ssh,
            rest_workers=self.workers[node],
            integrity=self.cluster[node].runtime.integrity,
        )

        async def watched(scope, receive, send):
            if scope.get("path", "").startswith("/replicate/forward/"):
                self.forwarded.append(node)
                if fault := self.faults.get(node):
                    return await fault(app, scope, receive, send)
            return await app(scope, receive, send)

        return watched

    def drain(self, node):
        runtime = self.cluster[node].runtime
        runtime.drain()

    def url(self, node):
        return self.cluster.config(node).urls[node]

    async def places(self, name):
        """Returns a node that does not store the repository, and the voters in the order used for
        forwarding."""
        location, *_ = await self.service.directory.where(
            await self.service.access.resolve(RepositoryName.parse(name), OPERATOR)
        )
        outsider = min(set(self.cluster.nodes) - set(location.voters.nodes))
        return outsider, self.service.routing._locator.ranked(
            location.repository, location.voters.nodes
        )

    async def push(self, name, by=OPERATOR):
        self.service = self.cluster[(await self.places(name))[1][0]].service
        return await super().push(name, by)


@asynccontextmanager
async def forwarding_site(folder, nodes=NODES, *, limits=None, tls=False, **settings):
    certificate = context = None
    if tls:
        chain, key = certify(folder)
        certificate = server_certificate(make_config(folder, tls_certificate=chain, tls_key=key))
        context = ssl.create_default_context(cafile=chain)
    host = "https://localhost" if tls else "http://127.0.0.1"
    async with AsyncExitStack() as stack:
        sockets = {node: stack.enter_context(listen("127.0.0.1", 0)) for node in nodes}
        cluster = InProcessCluster(
            nodes,
            disks=folder / "nodes",
            **{"access": "tokens", "replicas": 3, **settings},
        )
        cluster.members = tuple(
            each.model_copy(update={"url": f"{host}:{sockets[each.id].getsockname()[1]}"})
            for each in cluster.members
        )
        await stack.enter_async_context(cluster)
        await until(
            lambda: all(cluster[node].service.access.state.lists.complete for node in nodes),
            every_s=0.02,
        )
        site = ForwardingSite(cluster, folder, context)
        for node in nodes:
            stack.push_async_callback(site.workers[node].close)
            serving = serve(
                site.apps[node],
                cluster.config(node),
                connections=limits and Connections(limits),
                certificate=certificate,
                sockets=[sockets[node]],
                cut=site.cuts[node],
                stop=site.stops[node],
                on_draining=partial(site.drain, node),
            )
            site.servers[node] = asyncio.create_task(serving)
        try:
            yield site
        finally:
            for cut in site.cuts.values():
                cut.set()
            await asyncio.gather(*site.servers.values())


async def switch_off(site, nodes):
    for node in nodes:
        site.cuts[node].set()
        await site.servers[node]
        site.cluster.network.down.add(node)
        await site.cluster[node].release().stop()
    alive = [box for box in site.cluster.boxes.values() if box.up]
    await until(
        lambda: all(box.runtime.cluster.peers.silent >= set(nodes) for box in alive), 30, 0.05
    )
