"""Reads and writes the ``UnfinishedRun`` in an imported repository's settings
(``access/unfinished.py``).

Only a repository's admins can see and change its settings. An import needs no such right, so it
goes on without the record, and a rerun then relies on the refs and the history (``resumption.py``).
"""

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import change, records
from node.cli.client.rest import get
from node.common.answers.access import WhoAmI
from node.common.answers.records import ShownRun
from node.protocol.model.names import RepositoryName
from node.records.access.unfinished import UnfinishedRun


class RunRecord:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(self, url: str, repository: RepositoryName, source: str) -> None:
        """``source`` is the digest of the address that this run imports."""
        self.stored: UnfinishedRun | None = None
        """The run that the repository's settings name, as far as this run has seen."""
        self.is_written = False
        """Whether this run has stored its own record."""
        self._url = url
        self._repository = repository
        self._own = UnfinishedRun("import", source)

    def read(self) -> UnfinishedRun | None:
        if self._is_available():
            key = self._repository.key
            shown = records(self._url, key, entries=False).get(key, {}).get("unfinished")
            self.stored = UnfinishedRun(shown["kind"], shown["source"]) if shown else None
        return self.stored

    def write(self) -> None:
        if self.stored != self._own and self._is_available():
            self.is_written = self._store(self._own)

    def remove(self) -> None:
        if self.stored:
            self._store(None)

    def _is_available(self) -> bool:
        """A cluster without access control keeps no settings."""
        return get(self._url, "/whoami").body_as(WhoAmI).get("access") == "tokens"

    def _store(self, run: UnfinishedRun | None) -> bool:
        """Returns false if the node refuses the change."""
        shown = ShownRun(kind=run.kind, source=run.source) if run else None
        try:
            change(
                self._url,
                {self._repository.key: {"unfinished": shown}},
                "the state of the import was not recorded",
                check_with=f"gitquorum repo show {self._repository}",
                wikis=False,
            )
        except CommandError as error:
            if error.code in (Exit.UNAVAILABLE, Exit.UNKNOWN):
                raise
            return False
        self.stored = run
        return True
