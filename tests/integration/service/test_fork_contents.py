"""A fork holds only what its own refs reach or have reached."""

import gzip
from contextlib import asynccontextmanager

import pytest

from node.cluster.housekeeping import fork_search, pack_scheduler
from node.cluster.housekeeping.fork_cleanup import ForkCleanup
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.service.repositories.fork import Forks
from node.storage.git.packs import repacker
from tests.support.github import WEB, file
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import site
from tests.support.pulls import team
from tests.support.secrets_by_id import release, store
from tests.support.values.lfs import file_of, pointer
from tests.support.waiting import until

PARENT = RepositoryName.parse(WEB)
FORK = RepositoryName.parse("ada/fork")
KEPT_FILES = {file_of(b"in the code").sha256, file_of(b"without a pointer").sha256}


@pytest.fixture(autouse=True)
def _hurry(monkeypatch):
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    monkeypatch.setattr(repacker, "NICE", 0)


@asynccontextmanager
async def parent_with_secrets(folder, nodes=(A,)):
    async with team(folder, nodes, replaced_packs_keep_s=0.05) as them:
        await store(them.site, b"in the code")
        await store(them.site, b"without a pointer")
        await them.propose("topic", content=pointer(b"in the code").decode(), body="secret remark")
        await them.propose("closed", content="secret proposal")
        await them.bob("DELETE", "git/refs/heads/closed")
        await release(them.ada, "v2", b"unreleased", draft=True)
        yield them


async def fork(here):
    forked = await here.service.forks.fork(PARENT, FORK, by=OPERATOR, key=None)
    assert forked.outcome.kind is OutcomeKind.COMMITTED, forked.outcome


async def old_fork(here, monkeypatch):
    """Forks as release 0.9.0 did."""

    async def everything(self, parent):
        return parent

    with monkeypatch.context() as patched:
        patched.setattr(Forks, "_without_surplus", everything)
        await fork(here)
    here.cluster[A].journal.integrity.forks_checked = False


async def objects_of(here, node=A):
    await here.cluster.read(node, FORK)
    await (await here.cluster[node].replica(FORK)).write_out()
    folder = here.cluster[node].store.path(str(FORK))
    return git("cat-file", "--batch-all-objects", "--batch", cwd=folder)


async def collected(here, name):
    replica = await here.cluster[A].replica(name)
    await until(lambda: replica.register.marked and not replica.register.marked_packs, 60, 0.02)
    folder = here.cluster[A].store.path(str(name)) / "objects" / "pack"
    await until(lambda: len(list(folder.glob("*.pack"))) == len(replica.register.packs), 60, 0.02)


@pytest.mark.long
@pytest.mark.parametrize("in_one_pack", [False, True])
async def test_a_new_fork_has_no_record_on_any_node(tmp_path, in_one_pack):
    async with parent_with_secrets(tmp_path, (A, B, C)) as them:
        here = them.site
        if in_one_pack:
            await here.service.writes.start_gc(PARENT, by=OPERATOR, now=False)
            await collected(here, PARENT)
        await fork(here)
        for node in (A, B, C):
            assert b"secret" not in await objects_of(here, node)
            git("fsck", "--strict", cwd=here.cluster[node].store.path(str(FORK)))
        parent = await here.cluster.read(A, PARENT)
        register = await here.cluster.read(A, FORK)
        assert set(register.files) == KEPT_FILES
        assert sorted(register.refs) == ["refs/heads/main", "refs/heads/topic"]
        assert set(register.packs).isdisjoint(parent.packs) is in_one_pack


@pytest.mark.long
async def test_a_node_cleans_an_old_fork_when_it_starts_and_keeps_its_reflog(tmp_path, monkeypatch):
    async with parent_with_secrets(tmp_path) as them:
        here = them.site
        await old_fork(here, monkeypatch)
        api = f"/api/v3/repos/{FORK}"
        await them.ada("PUT", f"{api}/contents/own", file("own deleted work", branch="topic"))
        await them.ada("DELETE", f"{api}/git/refs/heads/topic")
        assert b"secret remark" in await objects_of(here)

        await here.restart(A)
        await collected(here, FORK)
        objects = await objects_of(here)
        assert b"secret" not in objects
        assert b"own deleted work" in objects
        assert set((await here.cluster.read(A, FORK)).files) == KEPT_FILES


@pytest.mark.long
async def test_an_asset_that_an_earlier_collection_has_kept_is_dropped_too(tmp_path, monkeypatch):
    async with parent_with_secrets(tmp_path) as them:
        here = them.site
        await old_fork(here, monkeypatch)
        await here.service.writes.start_gc(FORK, by=OPERATOR, now=False)
        await collected(here, FORK)
        assert file_of(b"unreleased").sha256 in (await here.cluster.read(A, FORK)).files

        await here.restart(A)
        replica = await here.cluster[A].replica(FORK)
        await until(lambda: replica.register.dropped, 60, 0.02)
        assert set(replica.register.files) == KEPT_FILES


async def test_a_node_checks_its_forks_only_until_it_has_finished_once(tmp_path, monkeypatch):
    checked = []
    clean = ForkCleanup.clean

    async def counted(self, register):
        checked.append(register.repository)
        await clean(self, register)

    monkeypatch.setattr(ForkCleanup, "clean", counted)
    monkeypatch.setattr(fork_search, "REPOSITORIES_PAGE", 1)
    async with team(tmp_path) as them:
        here = them.site
        await old_fork(here, monkeypatch)
        await here.restart(A)
        await until(lambda: here.cluster[A].journal.integrity.forks_checked, 60, 0.02)
        assert checked == [FORK.key]

        search = fork_search.ForkSearch(here.cluster[A].journal)
        await search.begin()
        assert not search.is_running


async def test_an_archive_takes_no_withheld_file_from_a_relative(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada", admin=True)
        eve = await here.account("guest")
        first = await here.create(WEB, {"file": "text"})
        await here.commit(WEB, {"asset": pointer(b"unreleased")})
        await fork(here)
        await here.commit(WEB, {"file": "other text"}, onto=first)
        await store(here, b"unreleased")
        await here.edit({WEB: {"public": True}, str(FORK): {"public": True, "archive_lfs": True}})
        path = f"/{FORK}/archive/main.tar.gz"
        assert b"unreleased" in gzip.decompress((await ada.get(path)).body)
        assert b"unreleased" not in gzip.decompress((await eve.get(path)).body)


async def test_githubs_list_of_repositories_tells_forks_from_others(tmp_path):
    async with team(tmp_path) as them:
        await fork(them.site)
        listed = (await them.ada("GET", "/api/v3/user/repos", None, 200)).json
        assert {each["full_name"]: each["fork"] for each in listed} == {WEB: False, str(FORK): True}
