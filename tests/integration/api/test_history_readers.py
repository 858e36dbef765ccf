"""Every reader of history answers like a healthy node, or says that its answer is incomplete.

The tests ask commands, routes and pages at each step of a rejoin, of a move, and of the decay of an
archive. The seed chooses the history, the periods, the damaged bits, and when peers do not answer.
"""

import asyncio
import re
import shutil
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from html import unescape
from random import Random
from urllib.parse import urlencode

import pytest

from node.cli.client.progress import Silent
from node.cli.diagnose.audit import audit
from node.cli.diagnose.audit.proof import Proofs
from node.cli.diagnose.journals import reading
from node.cluster.peers.peers import Peers
from node.cluster.repair import backfill
from node.common.period import Period
from node.common.ports.errors import NoAnswer
from node.protocol.messages import History, Transaction
from node.protocol.model.names import RepositoryName
from node.protocol.recovery import snapshot
from node.records.access.records import ACCESS_REPOSITORY
from node.service.archives import archiver
from node.service.read.reads import Consistency
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.journal.journal import SqliteJournal
from node.storage.lfs.disk import FOLDER
from tests.support.asgi import ask
from tests.support.in_process import runtime
from tests.support.in_process.moves import node_ids
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import Visitor, site
from tests.support.waiting import until

WEB = "acme/web"
ACCESS = ACCESS_REPOSITORY.key
INCOMPLETE = "says that it is incomplete"
SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3))]


class Lines:
    """Collects the output of an audit."""

    def __init__(self):
        self.lines = []

    def line(self, line):
        self.lines.append(line)

    def end(self, accounts, tokens, disk, verified):
        self.present = list(accounts), [each["token"] for each in tokens]
        self.is_partial = WEB in disk.get("elsewhere", ())


class Scene:
    """A cluster with some history, and its readers."""

    def __init__(self, here, seed):
        self.here = here
        self.cluster = here.cluster
        self.random = Random(seed)
        self.times = []
        self.expected = {}
        self.said = set()
        """For each reader, whether it has been complete and whether it has been incomplete."""

    async def write_history(self):
        self.boss = await self.here.account("boss", admin=True)
        await self.here.edit({"acme": {"kind": "group"}, "bob": {"kind": "user"}})
        await self.here.create(WEB, {"file": "first"})
        for number in range(10):
            await asyncio.sleep(0.005)
            self.times.append(datetime.fromtimestamp(self.cluster[A].clock.wall_ms() / 1000, UTC))
            await asyncio.sleep(0.005)
            role = self.random.choice(["read", "write", "admin"])
            await self.here.edit({WEB: {"about": f"edit {number}", "grants": {"bob": role}}})
            await self.here.commit(WEB, {"file": str(number)})
            if number == 1:
                await self.here.edit({"acme": {"members": {"bob": role}}})
        pushes = await self.cluster[A].journal.history(WEB, 2, 3)
        self.txn = self.random.choice(pushes).change.txns[0]
        first = self.random.randrange(3)
        self.period = self.times[first], self.times[first + 2]

    async def compare(self, node, healthy):
        """Asks with and without the help of peers."""
        for is_cut in self.random.sample([False, True], 2):
            if is_cut:  # the node would otherwise remember the creation, and ask no peer
                (await self.cluster[node].replica(RepositoryName.parse(WEB))).stamps.clear()
            for name, read in self.readers().items():
                if is_cut and name.startswith("audit"):  # it asks no peer
                    continue
                self.cut(node if is_cut else None)
                answer = await read(node)
                self.cut(None)
                self.said.add((name, answer == INCOMPLETE))
                if answer not in (INCOMPLETE, self.expected.get(name)):  # a handover changes it
                    self.expected[name] = await read(healthy)
                    assert answer == self.expected[name], name
                    assert answer, name

    def cut(self, node):
        """Makes the node's questions about history fail."""
        peers = self.cluster[node].runtime.cluster.peers if node else None
        self.unanswered[:] = [peers]

    def readers(self):
        since, before = self.period
        times = urlencode({"from": since.isoformat(), "before": before.isoformat()})
        period = Period.of(since, before)
        return {
            "access log": lambda node: self.listed(node, "/access/log", "changes"),
            "access log of a period": lambda n: self.listed(n, f"/access/log?{times}", "changes"),
            "history": lambda node: self.listed(node, f"/repos/{WEB}/history", "changes", _version),
            "reflog": lambda node: self.listed(node, f"/repos/{WEB}/reflog", "entries"),
            "transaction": lambda node: self.field(node, f"/transactions/{self.txn}", "outcome"),
            "creation": lambda node: self.field(node, f"/api/v3/repos/{WEB}", "created_at"),
            "log page": lambda node: self.pages(node, "/-/admin/log", r"edit \d+"),
            "pushes page": lambda node: self.pages(node, f"/{WEB}/pushes", "[0-9a-f]{40}"),
            "audit": lambda node: self.audit(node),
            "audit of a repository": lambda node: self.audit(node, repository=WEB),
            "audit of a period": lambda node: self.audit(node, period=period, quick=True),
        }

    async def get(self, node, path):
        headers = {"Authorization": f"Bearer {self.boss.token}"}
        answer = await ask(self.here.apps[node], "GET", path, headers=headers)
        assert answer.status in (200, 503), (path, answer.body)
        return answer

    async def field(self, node, path, name):
        answer = await self.get(node, path)
        return answer.json[name] if answer.status == 200 else INCOMPLETE

    async def listed(self, node, path, field, shown=lambda each: each):
        found = []
        while path:
            answer = await self.get(node, path)
            if answer.status != 200 or answer.json.get("notes"):
                return INCOMPLETE
            found += map(shown, answer.json[field])
            path = "".join(re.findall(r'<([^>]*)>; rel="next"', answer.headers.get("link", "")))
        return found

    async def pages(self, node, path, pattern):
        visitor = Visitor(self.here.apps[node], self.boss.cookie)
        found = []
        query = "?"
        while query:
            answer = await visitor.get(path + query)
            assert answer.status in (200, 503), path
            text = answer.body.decode()
            if answer.status != 200 or "incomplete" in text:
                return INCOMPLETE
            found += re.findall(pattern, text.partition("<main")[2])
            query = unescape("".join(re.findall(r'rel="next" href="[^?"]*([^"]*)"', text)))
        assert found
        return found

    async def audit(self, node, meanwhile=lambda: None, **wanted):
        """``meanwhile`` runs once the audit has chosen its versions."""
        box = self.cluster[node]
        await box.service.reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
        await (await box.replica(ACCESS_REPOSITORY)).write_out()
        await box.journal.flush()
        data = self.cluster.disks / node
        proofs = Proofs(self.cluster.config(node))
        self.audited = lines = Lines()

        def run():
            with reading(data) as journal, audit.records_of(data) as records:

                def read(oids):
                    meanwhile()
                    return records(oids)

                selected = audit.AuditFilter(**wanted)
                return audit.write(journal, proofs, read, selected, lines, {"node": node}, Silent())

        if await asyncio.to_thread(run) or lines.is_partial:
            return INCOMPLETE
        # An audit reads one disk, which a handover may reach before or after another.
        settled = (each for each in lines.lines if each["what"] != "voters")
        shown = [(each["repository"], each["version"], each["change"]) for each in settled]
        return sorted(shown), lines.present

    async def backfill_in_steps(self, node, healthy):
        journal = self.cluster[node].journal
        steps = 0
        while await journal.with_skipped("", 1):
            await self.compare(node, healthy)
            await self.gate.let_pass()
            steps += 1
        assert steps > 1
        await self.compare(node, healthy)


def _version(change):
    return change["version"]


class Gate:
    """Holds back each page of a backfill."""

    def __init__(self, monkeypatch):
        self._turns = asyncio.Semaphore(0)
        self._filled = asyncio.Event()
        turn = backfill.Backfill._turn

        async def gated(downloader, repository):
            await self._turns.acquire()
            await turn(downloader, repository)
            self._filled.set()

        monkeypatch.setattr(backfill.Backfill, "_turn", gated)
        monkeypatch.setattr(backfill, "TURN_PAGES", 1)

    async def let_pass(self):
        self._filled.clear()
        self._turns.release()
        await asyncio.wait_for(self._filled.wait(), 60)


@pytest.fixture
def staged(tmp_path, monkeypatch, unpaced_queries):
    """The audit reads a real journal, so these nodes have one."""
    journals = []
    unanswered = []
    request = Peers.request

    def open_journal(node):
        folder = tmp_path / "nodes" / node
        folder.mkdir(parents=True, exist_ok=True)
        journals.append(SqliteJournal.open(folder, node=node, cluster="test"))
        return journals[-1]

    async def unless_cut(peers, node, message, **options):
        if peers in unanswered and isinstance(message, History | Transaction):
            raise NoAnswer(f"{node} did not answer")
        return await request(peers, node, message, **options)

    monkeypatch.setattr(runtime, "MemoryJournal", lambda node, **_: open_journal(node))
    monkeypatch.setattr(Peers, "request", unless_cut)
    monkeypatch.setattr(snapshot, "FAR", 4)
    monkeypatch.setattr(backfill, "HISTORY_PAGE", 10)
    monkeypatch.setattr(archiver, "IDLE_S", 3600)

    @asynccontextmanager
    async def stage(seed, count, **settings):
        try:
            async with site(tmp_path, node_ids(count), **settings) as here:
                await until(lambda: here.cluster[A].runtime.cluster.catalog.complete)
                scene = Scene(here, seed)
                scene.gate = Gate(monkeypatch)
                scene.unanswered = unanswered
                await scene.write_history()
                yield scene
        finally:
            for journal in journals:
                await journal.close()

    return stage


async def replace_disk(scene, node):
    box = scene.cluster[node]
    await box.release().stop()
    await box.journal.close()
    shutil.rmtree(scene.cluster.disks / node)
    box.wipe()
    box.store = DiskObjects(scene.cluster.disks / node, GitLimits(free_bytes_min=0))
    await box.start()
    scene.here.apps[node] = scene.here._app(node)


async def caught_up(box):
    await until(lambda: box.service.status.state().write_ready, timeout_s=60)
    await until(lambda: not box.journal.epochs.unrestored, timeout_s=60)
    for name in (ACCESS_REPOSITORY, RepositoryName.parse(WEB)):
        await box.service.reads.read(name, Consistency.LINEARIZABLE)


@pytest.mark.parametrize("seed", SEEDS)
async def test_at_each_step_of_a_rejoin(staged, seed):
    async with staged(seed, 3) as scene:
        await replace_disk(scene, C)
        await caught_up(scene.cluster[C])
        await scene.backfill_in_steps(C, A)
        assert scene.said == {(name, it) for name in scene.readers() for it in (False, True)}


@pytest.mark.long
async def test_a_quick_audit_shows_what_is_downloaded_while_it_runs(staged):
    async with staged(1, 3) as scene:
        await replace_disk(scene, C)
        await caught_up(scene.cluster[C])
        loop = asyncio.get_running_loop()

        async def finish_backfill():
            while await scene.cluster[C].journal.with_skipped("", 1):
                await scene.gate.let_pass()

        def meanwhile():
            asyncio.run_coroutine_threadsafe(finish_backfill(), loop).result()

        wanted = {"period": Period.of(*scene.period), "quick": True}
        assert await scene.audit(C, meanwhile, **wanted) == await scene.audit(A, **wanted)


@pytest.mark.parametrize("seed", SEEDS)
async def test_at_each_step_of_a_move(staged, seed):
    async with staged(seed, 4, replicas=3) as scene:
        cluster = scene.cluster
        voters = (await cluster[A].replica(RepositoryName.parse(WEB))).voters
        (spare,) = set(cluster.nodes) - set(voters.nodes)
        leaver = scene.random.choice(voters.others(A))
        await scene.compare(spare, A)
        await cluster.drain(leaver)
        replica = await cluster[spare].replica(RepositoryName.parse(WEB))
        await until(lambda: replica.has_copy, timeout_s=60)
        await scene.backfill_in_steps(spare, A)
        await until(lambda: replica.votes, timeout_s=60)
        await scene.compare(spare, A)
        await scene.compare(leaver, A)
        assert {("history", False), ("history", True)} <= scene.said


@pytest.mark.parametrize("seed", SEEDS)
async def test_at_each_step_of_the_decay_of_an_archive(staged, seed, monkeypatch):
    async with staged(seed, 3, replaced_packs_keep_s=0.05) as scene:
        cluster = scene.cluster
        oldest = (await cluster[A].journal.history(ACCESS, 0, 100))[-8].change
        oids = [update.old for update in oldest.requests[0].updates if "/repo/" in update.ref]
        version = (await cluster[A].replica(ACCESS_REPOSITORY)).register.position.version
        monkeypatch.setattr(archiver, "VERSIONS_MAX", version - 1)
        monkeypatch.setattr(archiver, "RECENT_VERSIONS", 1)
        monkeypatch.setattr(archiver, "REST", 0)
        for box in cluster.boxes.values():
            await box.runtime.housekeeping.archiver.round()
        for box in cluster.boxes.values():
            replica = await box.replica(ACCESS_REPOSITORY)
            async with asyncio.timeout(60):
                while await replica.read_blobs(replica.register, oids):  # noqa: ASYNC110
                    await asyncio.sleep(0.2)
        assert oids

        readers = scene.readers()
        healthy = {name: await read(A) for name, read in readers.items()}
        assert INCOMPLETE not in healthy.values()
        await scene.audit(A)
        present = scene.audited.present

        for damaged in ([A], [A, B, C]):
            for node in damaged:
                (path,) = (cluster.disks / node / FOLDER).glob("??/" + "?" * 64)
                content = bytearray(path.read_bytes())
                content[scene.random.randrange(len(content) // 2, len(content) * 3 // 4)] ^= 1
                content[-30:] = bytes(30)  # a single bit may cost no record
                path.chmod(0o600)
                path.write_bytes(content)
            await scene.audit(A)
            readable = scene.audited.lines
            for name, read in readers.items():
                assert await read(A) in (healthy[name], INCOMPLETE), name
            if damaged == [A]:
                await until(path.exists, timeout_s=60)
                # Until a sweep removes it, this copy could make up for the next damage.
                path.with_suffix(".damaged").unlink()
        assert await scene.audit(A) == INCOMPLETE
        assert scene.audited.present == present
        assert scene.audited.lines == readable
