"""``audit --repo`` shows the changes to whatever has governed the repository."""

import asyncio

from node.cli.diagnose.audit.cluster import list_blobs
from node.protocol.model.names import RepositoryName
from node.records.access.log import blobs_of
from node.records.access.records import ACCESS_REPOSITORY
from tests.support.audit import Recorded, keep, lines
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, simulated

RULE = {"protect": {"refs/heads/main": {"push": ["admin"]}}}


@simulated
async def live(recorded):
    async with InProcessCluster((A,), access="tokens") as cluster:
        service = cluster[A].service

        async def edit(patch):
            assert (await service.edits.edit(OPERATOR, patch)).position

        await edit({name: {"kind": "user"} for name in ("ada", "bob", "eve")})
        await edit({name: {"kind": "group"} for name in ("old", "new", "team", "other")})
        await edit({"old": RULE, "new": RULE, "other": RULE})
        await edit({"team": {"members": {"bob": "write"}}, "other": {"members": {"eve": "write"}}})
        await service.names.create(
            RepositoryName.parse("old/web"), by=OPERATOR, head=None, key=None
        )
        await edit({"old/web": {"grants": {"team": "write"}}})
        await edit({"old/web": {"grants": {"team": None}}})
        name = await service.access.resolve(RepositoryName.parse("old/web"), OPERATOR)
        await service.names.rename(name, RepositoryName.parse("new/web"), by=OPERATOR)
        await edit({"new": {"writers_create": True}})
        await edit({"dave": {"kind": "user"}, "new": {"grants": {"dave": "read"}}})
        await edit({"dave": {"disabled": True}})
        await edit({"bob": {"disabled": True}, "eve": {"disabled": True}})
        await edit({"ada": {"admin": True}})
        await asyncio.sleep(1)
        for key in (ACCESS_REPOSITORY.key, "old/web"):
            recorded.entries += await cluster[A].journal.history(key, 0, 100)
        wanted = set().union(
            *(blobs_of(entry.change) | list_blobs(entry.change) for entry in recorded.entries)
        )
        recorded.blobs = await cluster[A].store.reader.read_blobs(str(ACCESS_REPOSITORY), wanted)
        recorded.config = cluster.config(A)


def test_owners_granted_groups_their_members_and_cluster_admins_are_included(tmp_path, capsys):
    recorded = Recorded()
    live(recorded)
    asyncio.run(keep(recorded.entries, tmp_path))
    capsys.readouterr()  # the nodes' log
    shown = lines(recorded, tmp_path, capsys, repository="new/web")
    owners = [each["what"] for each in shown if "after" in each and "/" not in each["what"]]
    assert sorted(owners) == ["ada", "bob", "dave", "new", "new", "old", "team"]
