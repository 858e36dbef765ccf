"""An audit finds what an account or a repository did under any of its names."""

import asyncio
import json

import pytest

from node.cli.command.audit.writers import Json, Text
from node.cli.diagnose.audit.cluster import list_blobs
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.records.access.log import blobs_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.write.command import Command
from tests.support.audit import Recorded, keep, lines, run
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, oid, push_to, simulated
from tests.support.values.access import user

NAMES = ("bob", "rob", "bo")


@simulated
async def live(recorded):
    """Renames bob twice and then back to his second name.
    He pushes and edits his repository under each name."""
    async with InProcessCluster((A,), access="tokens") as cluster:
        service = cluster[A].service
        bob = Credential.of("bob-all")
        await service.edits.edit(OPERATOR, {"bob": user("bob")})
        await service.names.create(RepositoryName.parse("bob/web"), by=bob, head=None, key=None)
        for name, following in zip(NAMES, ("rob", "bo", "rob"), strict=True):
            found = await service.access.resolve(RepositoryName.parse(f"{name}/web"), bob)
            await push_to(service, found, [Command(f"refs/heads/{name}", ZERO_OID, oid(1))], by=bob)
            await service.edits.edit(OPERATOR, {f"{name}/web": {"about": f"by {name}"}})
            await service.owners.rename(name, following, by=OPERATOR)
        await asyncio.sleep(1)
        for key in (ACCESS_REPOSITORY.key, "bob/web"):
            recorded.entries += await cluster[A].journal.history(key, 0, 100)
        wanted = set().union(
            *(blobs_of(entry.change) | list_blobs(entry.change) for entry in recorded.entries)
        )
        recorded.blobs = await cluster[A].store.reader.read_blobs(str(ACCESS_REPOSITORY), wanted)
        recorded.config = cluster.config(A)


@pytest.fixture(scope="module")
def recorded():
    made = Recorded()
    live(made)
    return made


@pytest.fixture
def disk(recorded, tmp_path):
    asyncio.run(keep(recorded.entries, tmp_path))
    return tmp_path


@pytest.mark.parametrize("name", NAMES)
def test_each_name_selects_the_changes_under_all_names(recorded, disk, capsys, name):
    pushes = [
        each
        for each in lines(recorded, disk, capsys, account=name)
        if each["what"].startswith("refs/")
    ]
    assert [(each["who"], each["name"]) for each in pushes] == [
        (f"{each}/all", "rob/web") for each in NAMES
    ]
    changes = [each["change"] for each in lines(recorded, disk, capsys, repository=f"{name}/web")]
    assert {"first settings; about: by bob", "about: by bob → by rob", "about: by rob → by bo"} <= {
        *changes
    }


def test_the_audit_says_which_names_an_account_had(recorded, disk, capsys):
    run(recorded, disk, Json())
    assert json.loads(capsys.readouterr().out)["accounts"][0]["former_names"] == ["bo", "bob"]
    run(recorded, disk, Text(), account="bob")
    printed = capsys.readouterr()
    assert "rob/web (ID bob/web)" in printed.out
    assert "(bo, bob)" in printed.err
