"""Nodes with real search indexes, and a client that compares their answers with ``git grep``."""

import shutil
import subprocess
from contextlib import asynccontextmanager

from node.common.search.matcher import Detail
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from node.service.search.service import SearchRequest
from node.service.write.command import Command
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.in_process.git_node import git
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, push_to
from tests.support.waiting import until

ALL_LINES = Detail(lines_max=10_000)


class Searched:
    """Keeps a clone of each repository, by its present name."""

    def __init__(self, cluster, folder):
        self.cluster = cluster
        self.folder = folder
        self.clones = {}
        self.through = A
        """The node that takes edits and searches."""

    @property
    def client(self):
        return Client(self.cluster, self.through)

    async def edit(self, patch):
        edits = self.client.service.edits
        committed((await edits.apply(OPERATOR, patch, reuse_name=True)).outcome)

    async def create(self, name, files=None, object_format="sha1"):
        committed(await self.client.create(name))
        self.clones[name] = clone = self._new_folder()
        git("init", "--quiet", "--bare", f"--object-format={object_format}", str(clone))
        if files:
            await self.commit(name, files)

    async def fork(self, name, new):
        source = await self.client.resolve(name)
        forks = (await self._voter(source)).forks
        await forks.fork(source, RepositoryName.parse(new), by=OPERATOR, key=None, reuse_name=True)
        self.clones[new] = shutil.copytree(self.clones[name], self._new_folder())

    async def rename(self, name, new):
        committed(await self.client.rename(name, new, confirmed=True))
        self.clones[new] = self.clones.pop(name)

    async def delete(self, name, **options):
        committed(await self.client.delete(name, **options))
        del self.clones[name]

    async def commit(self, name, files, *, is_root=False, branch="main", mode=b"644"):
        """Pushes one commit. A content of ``None`` removes the file or folder."""
        ref = f"refs/heads/{branch}"
        clone = self.clones[name]
        old = git("for-each-ref", "--format=%(objectname)", ref, cwd=clone).strip()
        script = b"commit %b\ncommitter A <a@example.org> 1 +0000\ndata 0\n" % ref.encode()
        script += b"from %b\n" % old if old and not is_root else b""
        for path, content in files.items():
            quoted = b'"%b"' % b"".join(b"\\%03o" % byte for byte in _bytes(path))
            if content is None:
                script += b"D %b\n" % quoted
            else:
                data = _bytes(content)
                script += b"M %b inline %b\ndata %d\n%b\n" % (mode, quoted, len(data), data)
        git("fast-import", "--quiet", "--force", cwd=clone, stdin=script)
        await self.push(name, ref, old.decode())

    async def push(self, name, ref, old):
        clone = self.clones[name]
        new = git("rev-parse", ref, cwd=clone).strip()
        pack = git("pack-objects", "--quiet", "--revs", "--stdout", cwd=clone, stdin=new + b"\n")
        commands = [Command(ref, Oid(old or ZERO_OID), Oid(new.decode()))]
        resolved = await self.client.resolve(name)
        outcome = await push_to(await self._voter(resolved), resolved, commands, pack, by=OPERATOR)
        assert outcome.kind is OutcomeKind.COMMITTED, outcome

    async def _voter(self, name):
        """Returns the service of a running voter, if possible that of ``through``."""
        location, _, _ = await self.client.service.directory.where(name)
        down = self.cluster.network.down
        nodes = [node for node in location.voters.nodes if node not in down]
        service = self.cluster[self.through if self.through in nodes else nodes[0]].service
        await service.access.refresh_for_write()
        await service.reads.read(name, Consistency.LINEARIZABLE)
        return service

    async def stop(self, node):
        await self.cluster[node].release().stop()
        self.cluster.network.down.add(node)

    async def kill(self, node):
        """The node loses what its journal has not written."""
        box = self.cluster[node]
        box.store.crash = lambda: None
        await box.crash()

    async def start(self, node):
        box = self.cluster[node]
        box.store = DiskObjects(self.cluster.disks / node, GitLimits(free_bytes_min=0))
        await box.start()
        await until(lambda: self.cluster._is_ready(box), every_s=0.01)

    def follower(self, node):
        return self.cluster[node].service.search.local.follower

    async def indexed(self, *nodes):
        """Waits until the nodes' indexes are current, apart from repositories that fail, and no
        compaction is due."""
        for follower in map(self.follower, nodes or self.cluster.nodes):
            failures = follower.job.failures
            await follower.job.run_until_idle()
            while _has_work(follower):
                assert follower.job.failures < failures + 3, follower.problem
                await follower.job.run_until_idle()

    async def page(self, text, by=OPERATOR, **options):
        request = SearchRequest(text, **{"detail": ALL_LINES, **options})
        return await self.client.service.search.find(by, request)

    async def search(self, text, by=OPERATOR, **options):
        """Returns the lines of all pages, and the repositories that are not covered."""
        lines = []
        uncovered = {}
        after = ""
        while after is not None:
            page = await self.page(text, by, after=after, **options)
            uncovered |= {each["repository"]: each["reason"] for each in page["uncovered"]}
            lines += [
                (place["repository"], place["path"], line["number"])
                for file in page["files"]
                for place in (file, *file["copies"])
                for line in file["lines"]
            ]
            after = page["next"]
        return sorted(lines), uncovered

    def grep(self, *arguments):
        lines = []
        for name, clone in self.clones.items():
            command = ["git", "-C", clone, "grep", "-Inzi", *arguments, "main", "--"]
            output = subprocess.run(command, capture_output=True, check=False).stdout
            for row in output.decode(errors="replace").splitlines():
                path, number, _ = row.removeprefix("main:").split("\0", 2)
                lines.append((name, path, int(number)))
        return sorted(lines)

    def _new_folder(self):
        clones = self.folder / "clones"
        clones.mkdir(exist_ok=True)
        return clones / str(len(list(clones.iterdir())))


def _has_work(follower):
    is_behind = not follower.identity or len(follower.backlog) > len(follower.backlog.failing)
    return is_behind or follower._compaction_pause_s() <= 0


def _bytes(text):
    return text.encode() if isinstance(text, str) else text


@asynccontextmanager
async def searched(folder, nodes=(A,), **settings):
    disks = folder / "nodes"
    async with InProcessCluster(nodes, disks=disks, search_index=True, **settings) as cluster:
        here = Searched(cluster, folder)
        await here.indexed()
        yield here
