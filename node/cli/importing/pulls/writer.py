"""Writes a batch of pull requests to the cluster: first the large files of the open ones, and then
the texts with the commits. A pull request of which something is missing is stored as incomplete, so
that each later run tries it again, and names it."""

import shutil
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.sending.local import LocalRepository
from node.cli.client.sending.uploads import absent_from, upload_all
from node.cli.importing.hosts.listing import Host
from node.cli.importing.large_files import collect
from node.cli.importing.pointers import Pointer, pointers_in
from node.cli.importing.pulls.cluster import BatchRefused, ClusterPulls
from node.cli.importing.pulls.versions import Version
from node.cli.importing.repository import Imported, Job
from node.common.text.wording import counted
from node.records.pulls import source_pulls as sent

TOO_LONG = "it has more text than one may have here, so the rest was cut"


@dataclass(slots=True)
class Outgoing:
    pull: sent.SourcePull
    version: Version
    fork_path: str
    problem: str = ""
    """What is missing here, although the source has it."""
    notes: list[str] = field(default_factory=list)
    is_stored: bool = False


class Writer:
    """Methods raise ``CommandError`` and ``NodeSilent`` for a failure that concerns all."""

    def __init__(
        self,
        url: str,
        job: Job,
        host: Host,
        imported: Imported,
        cluster: ClusterPulls,
        reporter: Reporter,
    ) -> None:
        self._url = url
        self._job = job
        self._host = host
        self._imported = imported
        self._cluster = cluster
        self._reporter = reporter
        self._local = LocalRepository(imported.folder.copy)

    def write(self, batch: Sequence[Outgoing]) -> None:
        """Records in each what has become of it."""
        for each in batch:
            if each.pull.is_cut:
                each.problem = TOO_LONG
        self._upload([each for each in batch if each.pull.state == "open"])
        for part in _parts(batch):
            self._send(part)

    def _send(self, batch: Sequence[Outgoing]) -> None:
        """Halves a batch that is refused, until the cause is alone."""
        try:
            self._store(batch)
        except BatchRefused as error:
            if len(batch) > 1:
                self._send(batch[: len(batch) // 2])
                self._send(batch[len(batch) // 2 :])
                return
            batch[0].problem = f"its commits were refused: {error}"
            try:
                self._store(batch, with_commits=False)
            except BatchRefused as again:
                batch[0].problem = str(again)

    def _store(self, batch: Sequence[Outgoing], *, with_commits: bool = True) -> None:
        for each in batch:
            if each.problem and each.version.is_complete:
                each.version = each.version.incomplete()
        pulls = [replace(each.pull, version=str(each.version)) for each in batch]
        by_number = {each.pull.number: each for each in batch}
        for result in self._cluster.send(pulls, with_commits=with_commits):
            each = by_number[result.number]
            each.is_stored = result.outcome != "refused"
            messages = [difference.message for difference in result.differences]
            if not each.is_stored:
                each.problem = "; ".join(messages)
            elif not each.problem:
                each.notes += messages

    def _upload(self, opened: Sequence[Outgoing]) -> None:
        """The files of the branches have come with the repository."""
        heads = self._local.present(filter(None, (each.pull.head_commit for each in opened)))
        heads -= self._cluster.tips | self._cluster.swept.among_commits(heads)
        absent = set(absent_from(self._url, self._job.name, self._pointers(heads)))
        wanted = {each.sha256 for each in absent}
        for each in opened if wanted else ():
            if each.pull.head_commit in heads:
                own = self._pointers({each.pull.head_commit})
                self._upload_for(each, [file for file in own if file.sha256 in wanted])

    def _pointers(self, heads: set[str]) -> list[Pointer]:
        known = (f"^{oid}" for oid in self._cluster.tips)
        return pointers_in(self._local, [*heads, *known]) if heads else []

    def _upload_for(self, outgoing: Outgoing, pointers: Sequence[Pointer]) -> None:
        if not pointers:
            return
        folder = self._imported.folder
        fork = outgoing.fork_path
        servers = [f"{self._host.clone_url(fork)}/info/lfs"] if fork else []
        files, reason = collect(self._imported.source, folder, pointers, servers)
        try:
            upload_all(self._url, self._job.name, files, self._reporter)
        except CommandError as error:
            if error.code in (Exit.UNAVAILABLE, Exit.UNKNOWN):
                raise
            outgoing.problem = str(error)
        finally:
            shutil.rmtree(folder.large_files, ignore_errors=True)
        if lacking := len(pointers) - len(files):
            problem = f"{counted(lacking, 'large file')} cannot be read: {reason}"
            if self._job.missing_files:
                outgoing.notes.append(problem)
            else:
                outgoing.problem = problem


def _parts(batch: Sequence[Outgoing]) -> Iterator[Sequence[Outgoing]]:
    """Splits a batch whose texts are too many for one request."""
    part: list[Outgoing] = []
    size_bytes = 0
    for each in batch:
        own_bytes = len(msgspec.json.encode(each.pull))
        if part and size_bytes + own_bytes > sent.BATCH_BYTES_MAX // 2:
            yield part
            part = []
            size_bytes = 0
        part.append(each)
        size_bytes += own_bytes
    if part:
        yield part
