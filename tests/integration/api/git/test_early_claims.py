"""The request for refs that begins a push makes the node claim a round (C13)."""

import aiohttp

from node.protocol.consensus.coordinator_states import State
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.in_process import insides
from tests.support.in_process.forwarding import forwarding_site
from tests.support.waiting import until

WEB = RepositoryName.parse("acme/web")


async def test_only_a_client_that_may_push_makes_a_node_claim_early(tmp_path):
    async def ask_for_refs(service, token):
        url = f"{site.url(node)}/{WEB}.git/info/refs?service=git-{service}-pack"
        async with aiohttp.request(
            "GET", url, headers={"Authorization": f"Bearer {token}"} if token else {}
        ) as answer:
            return answer.status

    async with forwarding_site(tmp_path) as site:
        ada = await site.account("ada")
        bob = await site.account("bob")
        await site.edit({"acme": {"kind": "group", "members": {"ada": "write", "bob": "read"}}})
        await site.create(str(WEB), {"README.md": "hello\n"})
        replicas = {}
        for node in (await site.places(str(WEB)))[1]:
            register = await site.cluster[node].service.reads.read(WEB, Consistency.LINEARIZABLE)
            replicas[node] = insides.replicas(site.cluster[node].runtime).peek(register.repository)
        node, replica = next(
            each for each in replicas.items() if each[1].coordinator.state is State.IDLE
        )
        announced = []
        feed = replica.expect_push
        replica.expect_push = lambda: (announced.append(True), feed())

        assert await ask_for_refs("upload", ada.token) == 200
        assert await ask_for_refs("receive", bob.token) == 200  # he may propose
        assert await ask_for_refs("receive", "") == 401
        assert not announced

        await until(lambda: insides.may_claim_early(replica))
        assert await ask_for_refs("receive", ada.token) == 200
        await until(lambda: replica.coordinator.state is State.OWNING)
        assert replica.register.position == register.position
