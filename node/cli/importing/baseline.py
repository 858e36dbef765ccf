"""Remembers which settings an import has written, so that an update can tell the source's changes
from an admin's.

``RepositoryRecord.imported`` holds a digest of each value, by the name of the setting or the
pattern of the rule. A value that still has this digest follows the source. Any other value was
chosen here, and stays.
"""

import json
from collections.abc import Mapping
from hashlib import sha256

from node.cli.client.records import Patch, records
from node.cli.client.rest import get
from node.common.answers.access import WhoAmI
from node.common.answers.records import ShownRecord
from node.protocol.model.names import RepositoryName


class Baseline:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(self, url: str, repository: RepositoryName) -> None:
        caller = get(url, "/whoami").body_as(WhoAmI)
        self.has_settings = caller.get("access") == "tokens"
        self.record: ShownRecord = {}
        """The repository's settings, as last read. They are empty unless the caller is an admin."""
        self._url = url
        self._key = repository.key
        self.read()

    def read(self) -> ShownRecord:
        if self.has_settings:
            self.record = records(self._url, self._key, entries=False).get(self._key, {})
        return self.record

    def knows(self, name: str) -> bool:
        return name in self.record.get("imported", {})

    def wrote(self, name: str, value: object) -> bool:
        """Whether this is the value that an import has last given to the setting."""
        return is_as_written(self.record, name, value)

    def follows(self, name: str, present: object, initial: object) -> bool:
        """Whether the setting is as an import has left it, or else still has its initial value."""
        return self.wrote(name, present) if self.knows(name) else present == initial

    def patch(self, written: Mapping[str, object]) -> Patch:
        """Returns the patch of the record that remembers these values."""
        new = {
            name: digest_of(each) for name, each in written.items() if not self.wrote(name, each)
        }
        return {"imported": new} if new and self.has_settings else {}


def is_as_written(record: ShownRecord, name: str, value: object) -> bool:
    return record.get("imported", {}).get(name) == digest_of(value)


def digest_of(value: object) -> str:
    return sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
