"""An in-process cluster with one repository, and clients that hold tokens for it."""

from contextlib import asynccontextmanager

from node.records.access.rules import Credential
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A, B, InProcessCluster

WEB = "acme/web"
SITE = "acme/site"
TARGET = "https://ci.example.org"


@asynccontextmanager
async def with_web(**settings):
    async with InProcessCluster(**settings) as cluster:
        client = Client(cluster)
        committed(await client.create(WEB))
        committed(await client.push(WEB, 1))
        await cluster.settle(1)
        yield cluster, client


async def account(cluster, name):
    await cluster[A].service.edits.apply(OPERATOR, {name: {"kind": "user"}}, reuse_name=True)
    return await holder(cluster, name, "all")


async def holder(cluster, name, may="write"):
    made = await cluster[A].service.edits.create_token(
        OPERATOR, TokenRequest(name, "t", may, None, False)
    )
    return Client(cluster, B, Credential.of(made.secret))
