"""A writer cannot shadow a protected ref by creating another ref that git would prefer for the same
short name."""

import pytest

from node.protocol.model.ids import ZERO_OID
from node.records.access.protection.short_names import refs_hiding
from node.records.access.rules import Credential
from node.service.write.command import Command
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    OPERATOR,
    A,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.values.access import user


@pytest.mark.slow
@pytest.mark.parametrize(
    ("existing", "new", "refused"),
    [
        ("refs/tags/sub/v1.0", "refs/sub/v1.0", True),
        ("refs/heads/main", "refs/tags/main", True),
        ("refs/heads/release/1", "refs/release/1", True),
        ("refs/heads/main", "refs/tags/upstream/main", True),
        ("refs/heads/main", "refs/tags/heads/main", True),
        ("refs/heads/main", "refs/tags/refs/heads/main", True),
        ("refs/heads/main", "refs/tags/remotes/any/main", True),
        ("refs/heads/main", "refs/heads/heads/main", True),
        ("refs/heads/main", "refs/heads/origin/main", True),
        ("refs/heads/main", "refs/heads/HEAD", True),
        ("refs/heads/main", "refs/origin/main", True),
        ("refs/heads/main", "refs/tags/deployed/main", False),
        ("refs/heads/main", "refs/tags/upstream/rel1", False),
        ("refs/heads/main", "refs/tags/origin/topic", False),
        ("refs/heads/main", "refs/heads/upstream/main", False),
        ("refs/heads/main", "refs/heads/bob/main", False),
        ("refs/heads/1.0", "refs/tags/1.0", True),
        ("refs/tags/1.0", "refs/heads/1.0", False),
        ("refs/heads/main", "refs/tags/release/2", False),
    ],
)
@simulated
async def test_a_writer_cannot_shadow_a_protected_ref(existing, new, refused):
    async def create(ref, by, number=2):
        return dict(
            (await push_to(service, NAME, [Command(ref, ZERO_OID, oid(number))], by=by)).rejections
        )

    async with InProcessCluster(access="tokens") as cluster:
        service = cluster[A].service
        await service.edits.edit(OPERATOR, {"bob": user("bob")})
        await service.names.create(NAME, by=OPERATOR, head=MAIN, key=None)
        protect = {
            pattern: {"push": ["admin"]} for pattern in ("refs/heads/main", "refs/heads/rel*")
        }
        await service.edits.edit(
            OPERATOR, {str(NAME): {"grants": {"bob": "write"}, "protect": protect}}
        )
        assert not await create(existing, OPERATOR, 1)
        rejections = await create(new, Credential.of("bob-all"))
        assert bool(rejections) == refused
        if refused:
            assert f"would hide {existing}" in rejections[new]
            is_reserved = existing != "refs/heads/1.0" and new in refs_hiding(existing)
            assert bool(await create(new, OPERATOR)) == is_reserved
