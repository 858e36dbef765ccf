"""A multi-region cluster in one process, with real git and HTTP. It has one repository, and users
with their own clones."""

import asyncio
from contextlib import asynccontextmanager, contextmanager
from unittest.mock import patch

from structlog.testing import capture_logs

from node.common.backoff import Backoff
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import is_receipt, is_unsent, subject_of, visible
from node.service.cluster.nodes import NodeUpdate, PlacementUpdate
from node.service.outposts import scheduler
from node.service.outposts.reconciler import Reconciler
from tests.support.asgi import ask
from tests.support.cluster.harness import git
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.insides import replicas
from tests.support.in_process.moves import node_ids
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.waiting import until

WEB = "acme/web"
MAIN = "refs/heads/main"
QUICK = {
    "heartbeat_s": 0.2,
    "suspect_after_s": 1.0,
    "outpost_after_s": 0.1,
    "access_max_age_s": 86_400,
}


class Clone:
    """One user's working copy, connected to one node."""

    def __init__(self, path, url):
        self.path = path
        self.url = url

    async def git(self, *arguments, ok=True, **environment):
        return await asyncio.to_thread(git, *arguments, cwd=self.path, ok=ok, **environment)

    async def commit(self, file, content="content"):
        (self.path / file).write_text(content)
        await self.git("add", file)
        await self.git("commit", "-qm", file)
        return (await self.git("rev-parse", "HEAD")).out.strip()

    async def push(self, *refs, ok=True):
        return (await self.git("push", "origin", *(refs or ["HEAD"]), ok=ok)).err


class OutpostRegions:
    def __init__(self, site, regions, logs):
        self.site = site
        self.cluster = site.cluster
        self.logs = logs
        self.regions = dict(zip(site.cluster.nodes, regions, strict=True))
        self.tokens = {}

    def nodes(self, region):
        return [node for node in self.regions if self.regions[node] == region]

    @property
    def lists(self):
        return self.cluster[A].runtime.cluster.catalog.lists

    def outpost(self, region="eu"):
        return self.lists.get(WEB).outpost_in(region)

    def leader(self, region="eu"):
        """Returns the node that reconciles the outpost in ``region``."""
        here = self.cluster[self.nodes(region)[0]].runtime.cluster
        key = self.outpost(region).id
        return here.locator.first(key, here.catalog.wanted(key))

    async def add_outpost(self, region="eu", writes="always", policy=None):
        name = await self.site.service.access.resolve(RepositoryName.parse(WEB), OPERATOR)
        await self.site.service.outposts.configure(
            name, region, by=OPERATOR, writes=writes, policy=policy
        )
        views = [self.cluster[node].runtime.cluster.catalog for node in self.regions]
        await self.wait_for(
            lambda: (
                self.outpost(region).state == "active"
                and len({view.version for view in views}) == 1
            )
        )

    async def clone(self, who, node):
        url = f"{self.site.url(node)}/{WEB}.git".replace("//", f"//x:{self.tokens[who]}@")
        path = self.site.folder / f"{who}-{node}"
        await asyncio.to_thread(git, "clone", url, str(path), cwd=self.site.folder)
        return Clone(path, url)

    async def call(self, node, method, path, body=b"", who="ada", **headers):
        sent = {"Authorization": f"Bearer {self.tokens[who]}", "Content-Type": "application/json"}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        return await ask(self.site.apps[node], method, path, body, sent, then="silence")

    def register(self, region="us"):
        """Returns the applied register.
        Reads it from a voter if ``region`` is the home region, or else from the outpost."""
        key = WEB if region == "us" else self.outpost(region).id
        node = (
            self.cluster[A].runtime.cluster.catalog.wanted(key)[0]
            if region == "us"
            else self.leader(region)
        )
        return replicas(self.cluster[node].runtime).peek(key).applied_register

    def refs(self, region="us"):
        refs = self.register(region).refs
        return {ref: refs[ref].oid for ref in visible(refs)}

    def unsent(self, region="eu"):
        refs = self.register(region).refs
        return {
            subject_of(ref)
            for ref in refs
            if not is_receipt(ref) and is_unsent(refs, subject_of(ref))
        }

    def idle(self, region="eu"):
        jobs = self.cluster[self.leader(region)].service.outposts._scheduler
        return not (jobs._changed or any(each in jobs._queue for each in jobs._here))

    async def equal(self, *regions):
        def is_equal(region):
            return (
                self.idle(region) and self.refs() == self.refs(region) and not self.unsent(region)
            )

        await self.wait_for(lambda: all(map(is_equal, regions or ["eu"])))
        return self.refs()

    @contextmanager
    def paused(self, region="eu"):
        """Pauses an outpost's reconciler by reporting the home region as unreachable.
        This bypasses failure detection."""
        require_home = Reconciler._require_home

        def unless_paused(reconciler):
            if reconciler._cluster.nodes.region == region:
                raise ReadUnavailable("paused")
            require_home(reconciler)

        with patch.object(Reconciler, "_require_home", unless_paused):
            yield

    async def cut(self, region="eu"):
        far = self.nodes(region)
        near = [node for node in self.regions if self.regions[node] != region]
        self.cluster.network.cut |= {frozenset((one, other)) for one in far for other in near}
        await self.wait_for(
            lambda: all(
                self.cluster[node].runtime.cluster.outposts.check_cut_off() >= set(near)
                for node in far
            )
        )

    def heal(self, region="eu"):
        self.cluster.network.cut = {
            pair for pair in self.cluster.network.cut if pair.isdisjoint(self.nodes(region))
        }

    async def wait_for(self, claim):
        try:
            await until(claim, 40, 0.02)
        except TimeoutError:
            said = [each for each in self.logs if each["log_level"] in ("warning", "error")]
            reports = [
                box.runtime.cluster.outposts.own for box in self.cluster.boxes.values() if box.up
            ]
            raise AssertionError((reports, said[-5:])) from None


@asynccontextmanager
async def world(folder, regions=("us", "eu"), **settings):
    """Yields a cluster in which user ``ada`` is an admin, user ``bob`` may write, and repository
    ``WEB`` has one commit."""
    with capture_logs() as logs, patch.multiple(scheduler, TICK_S=0.02, RETRY=Backoff(0.2, 0.4)):
        async with forwarding_site(
            folder, node_ids(len(regions)), **{"replicas": 1, **QUICK, **settings}
        ) as site:
            made = OutpostRegions(site, regions, logs)
            home = site.service
            await home.nodes.set_placement("operator", PlacementUpdate(home="us"))
            for node, region in made.regions.items():
                if region != "us":
                    await home.nodes.update("operator", node, NodeUpdate(region=region))
            services = [site.cluster[node].service for node in made.regions]
            await made.wait_for(
                lambda: all(list(each.access.voters.nodes) == made.nodes("us") for each in services)
            )
            for who in ("ada", "bob"):
                made.tokens[who] = (await site.account(who, admin=who == "ada")).token
            await site.edit({"acme": {"kind": "group", "members": {"bob": "write"}}})
            made.first = await site.create(WEB, {"README.md": "hello\n"})
            site.service = home
            yield made
    assert not [each for each in logs if each["event"] == "task failed" or each.get("exc_info")]


async def resolved(w, node=A):
    return await w.cluster[node].service.access.resolve(RepositoryName.parse(WEB), OPERATOR)
