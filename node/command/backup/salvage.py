"""Backs up the data on the surviving nodes of a cluster that has lost its home region. It needs no majority."""

from collections.abc import Iterable, Iterator, Mapping

from node.access.records import REGISTER
from node.command.backup.folder import Folder
from node.command.backup.source import Source
from node.protocol.model.change import Change, PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register


class Survivors(Source):
    """Reads each repository from the surviving node that ``urls`` assigns to it. Snapshots are verified as usual."""

    def __init__(self, urls: Mapping[RepoId, str]) -> None:
        super().__init__(urls[REGISTER.key], local=True)
        self._urls = urls
        self._sources = {url: Source(url, local=True) for url in set(urls.values())}

    def close(self) -> None:
        super().close()
        for source in self._sources.values():
            source.close()

    def _of(self, repository: RepoId) -> Source:
        return self._sources[self._urls[repository]]

    def repositories(self) -> Iterator[RepoId]:
        return iter(self._urls)

    def snapshot(self, repository: RepoId, unless: Register | None = None) -> tuple[Register, Iterable[bytes]] | None:
        return self._of(repository).snapshot(repository, unless) if repository in self._urls else None

    def changes(self, repository: RepoId, since: int, until: int) -> Iterator[Change]:
        return self._of(repository).changes(repository, since, until)

    def copy(self, repository: RepoId, pack: PackRef, folder: Folder) -> bool:
        return self._of(repository).copy(repository, pack, folder)

    def copy_file(self, repository: RepoId, file: LargeFile, folder: Folder) -> bool:
        return self._of(repository).copy_file(repository, file, folder)
