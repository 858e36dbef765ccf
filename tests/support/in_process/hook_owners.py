"""Helpers for tests of webhooks whose repositories change owners or are undeleted."""

import json

from node.protocol.model.names import RepositoryName
from tests.unit.service.delivery.hook_cluster import ADA


async def listed(world, by, **options):
    return {each.name: each.hook.repos for each in await world.service.hooks.states(by, **options)}


async def undelete(world, to=None):
    ((repository, _),) = await world.service.names.trash(ADA, "", 10)
    await world.service.names.undelete(
        repository, to and RepositoryName.parse(to), by=ADA, reuse_name=True
    )


def pushed(world):
    """Returns the branches that the receiver was told of, in gitquorum's or GitHub's format."""
    bodies = [json.loads(posted.body) for posted in world.receiver.taken]
    refs = [
        each["ref"]
        for body in bodies
        for each in (body["data"].get("refs", ()) if "data" in body else [body])
    ]
    return [ref.removeprefix("refs/heads/") for ref in refs]
