"""Restores the repository settings that grant no access: branch protection, the archived flag, the description, the topics,
and the settings for large files.

These settings may forbid the restore's own pushes, so they are written after the refs. Until then, an interim record reserves
the protected refs for admins. If the restore is interrupted, the next run recognizes the interim record and replaces it.
"""

from collections.abc import Collection, Mapping

from node.access.records import ROLES
from node.answers.records import ShownRecord, ShownRule
from node.client.patches import as_stored, difference, rules_naming
from node.client.records import change

IN_PROGRESS = "Restore in progress"


def is_interim(record: ShownRecord) -> bool:
    return record.get("about") == IN_PROGRESS


class Protections:
    """Restores branch protection and related settings. Restored rules may refer only to roles and ``trusted`` names."""

    def __init__(
        self, url: str, saved: Mapping[str, ShownRecord], present: Mapping[str, ShownRecord], trusted: Collection[str]
    ) -> None:
        self._url = url
        self._present = dict(present)
        names = {*ROLES, *trusted}
        self._final = as_stored({name: _restrictions(record, names) for name, record in saved.items() if "/" in name})

    def wrote(self, name: str) -> bool:
        """Whether the cluster's record looks exactly as if a restore had written it."""
        return bool(self._final.get(name)) and self._present.get(name) in (self._interim(name), self._final[name])

    def begin(self, name: str, *, created: bool) -> None:
        """Must be called before the first push. Preserves any settings that an admin has changed since an earlier restore."""
        if created:
            self._present.pop(name, None)
        if self._final.get(name) and name not in self._present:
            self._write(name, {}, self._interim(name))

    def inherits(self, name: str) -> bool:
        """Whether the repository's owner has rules. They spare a restore only while its repository is marked as incomplete."""
        owner = self._present.get(name.partition("/")[0], {})
        return bool(self._present.get(owner.get("renamed_to", ""), owner).get("protect"))

    def is_unfinished(self, name: str) -> bool:
        return is_interim(self._present.get(name, {}))

    def finish(self, name: str) -> None:
        if self._final.get(name) and self.is_unfinished(name):
            self._write(name, self._interim(name), self._final[name])

    def _interim(self, name: str) -> ShownRecord:
        rules = {pattern: ShownRule(push=["admin"]) for pattern in self._final[name].get("protect", ())}
        return {"about": IN_PROGRESS, "protect": rules} if rules else {"about": IN_PROGRESS}

    def _write(self, name: str, before: ShownRecord, after: ShownRecord) -> None:
        change(
            self._url,
            {name: difference(before, after)},
            "its settings were not written",
            check_with=f"gitquorum repo show {name}",
            wikis=False,
        )
        self._present[name] = after


def _restrictions(record: ShownRecord, names: Collection[str]) -> ShownRecord:
    rules = rules_naming(record.get("protect", {}), names.__contains__)
    return ShownRecord(
        about=record.get("about", ""),
        topics=record.get("topics", []),
        archived=record.get("archived", False),
        archive_lfs=record.get("archive_lfs", False),
        lost_files=record.get("lost_files", []),
        protect=rules,
    )
