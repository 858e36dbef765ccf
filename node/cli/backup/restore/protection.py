"""Restores the repository settings that grant no access: branch protection, the archived flag, the
description, the topics, the settings for merges and large files, and what an import has written.

These settings may forbid the restore's own pushes, so they are written after the refs. Until then,
an interim record closes the protected refs to everybody, and only the running restore is exempt
(``protection/exemptions.py``). If the restore is interrupted, the next run from the same source
recognizes the interim record by its ``unfinished`` field, and replaces it.
"""

from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager, nullcontext

from node.cli.backup.folder.backup_set import BackupSet
from node.cli.backup.restore.remainder import Remainder
from node.cli.backup.source import Source
from node.cli.client.exemptions import exempted
from node.cli.client.patches import as_stored, difference, rules_naming
from node.cli.client.records import Patch, change, portions
from node.common.answers.records import ShownRecord, ShownRule, ShownRun
from node.records.access.protection.exemptions import PREFIX, digest_of_secret
from node.records.access.records import ROLES
from node.records.access.unfinished import RemainingWork

IN_PROGRESS = "Restore in progress"
"""The description that users see meanwhile."""

_INTERIM_RULES = (ShownRule(push=[]), ShownRule(push=["admin"]))
"""The rule that a restore writes meanwhile, and the one that releases up to 0.10.0 wrote."""


def unfinished_restore(
    digest: str, rest: Remainder, folder: BackupSet, record: ShownRecord
) -> RemainingWork | None:
    """Returns the state of a repository's restore from the position ``digest``, unless it has
    ended."""
    if rest.can_be_written(folder):
        return RemainingWork("restore", digest, "content")
    if _is_interim(record, digest):
        return RemainingWork("restore", digest, "settings")
    return None


def other_run(record: ShownRecord, digest: str) -> ShownRun | None:
    """Returns the run that the record names, unless it is the restore from position ``digest``."""
    run = record.get("unfinished")
    return None if run == _run(digest) else run


def without_interim_rules(record: ShownRecord) -> ShownRecord:
    """Returns the record without the rules that only last until its restore has ended."""
    run = record.get("unfinished")
    if run is None or run["kind"] != "restore":
        return record
    rules = record.get("protect", {}).items()
    lasting = {pattern: rule for pattern, rule in rules if rule not in _INTERIM_RULES}
    return {**record, "protect": lasting}


def _run(digest: str) -> ShownRun:
    return ShownRun(kind="restore", source=digest)


def _is_interim(record: ShownRecord, digest: str) -> bool:
    """A restore that an earlier release began may have left only the description. That names no
    source, so it counts for the restore that created the repository."""
    if "unfinished" in record:
        return record["unfinished"] == _run(digest)
    return record.get("about") == IN_PROGRESS


class Protections:
    """Restores branch protection and related settings.
    Restored rules may refer only to roles and ``trusted`` names.
    Several threads may use it, each for other repositories."""

    def __init__(
        self,
        source: Source,
        saved: Mapping[str, ShownRecord],
        present: Mapping[str, ShownRecord],
        trusted: Collection[str],
    ) -> None:
        self._source = source
        self._present = dict(present)
        names = {*ROLES, *trusted}
        self._final = as_stored(
            {name: _restrictions(record, names) for name, record in saved.items() if "/" in name}
        )

    def record(self, name: str) -> ShownRecord:
        return self._present.get(name, {})

    def has_settings(self, name: str) -> bool:
        """Whether the restore has any to write."""
        return bool(self._final.get(name))

    def wrote(self, name: str) -> bool:
        """Whether the cluster's record looks as if a restore had written it."""
        record = self.record(name).copy()
        run = record.get("unfinished")
        if run and run["kind"] == "restore":
            del record["unfinished"]
            record["about"] = IN_PROGRESS  # an admin may have edited it
            record.pop("imported", None)  # a killed run leaves the entries of its exemption
            if "protect" in record and not without_interim_rules(self.record(name))["protect"]:
                record["protect"] = {each: ShownRule(push=[]) for each in record["protect"]}
        return bool(self._final.get(name)) and record in (self._interim(name), self._final[name])

    def begin(self, name: str, digest: str, rest: Remainder, *, created: bool) -> None:
        """Must be called before the first push. The settings follow the refs, so they are due as
        long as refs remain. After that, a record without a marker is an admin's, and stays as it
        is."""
        if created:
            self._present.pop(name, None)
        is_due = rest.refs or rest.temporary or name not in self._present
        if self._is_unfinished(name, digest) or not (is_due and self._final.get(name)):
            return
        present = self.record(name)
        interim = self._interim(name)
        marked = interim | present
        if "protect" in interim:
            marked["protect"] = interim["protect"] | present.get("protect", {})
        marked["unfinished"] = _run(digest)
        self._write({name: marked}, {name: difference(present, marked)})

    def begin_new(self, digests: Mapping[str, str], secret: str) -> None:
        """Like ``begin``, for repositories with settings that have just been created. Until
        ``finish``, the requests that carry the secret pass their interim rules."""
        marked: dict[str, ShownRecord] = {}
        for name, digest in digests.items():
            self._present.pop(name, None)
            marked[name] = record = self._interim(name)
            record["unfinished"] = _run(digest)
            if "protect" in record:
                entries = (PREFIX + pattern for pattern in record["protect"])
                record["imported"] = dict.fromkeys(entries, digest_of_secret(secret))
        self._write(marked, dict(marked))

    def exempted(self, name: str, digest: str) -> AbstractContextManager[None]:
        """Lets the restore pass its interim rules. Call ``begin`` first."""
        patterns = self._interim_patterns(name) if self._is_unfinished(name, digest) else []
        return exempted(self._source.url, name, patterns) if patterns else nullcontext()

    def inherits(self, name: str) -> bool:
        """Whether the repository's owner has rules.
        They spare a restore only while its repository is marked as incomplete."""
        owner = self._present.get(name.partition("/")[0], {})
        return bool(self._present.get(owner.get("renamed_to", ""), owner).get("protect"))

    def finish(self, digests: Mapping[str, str]) -> None:
        """Writes the saved settings. A description that an admin has set in the meantime stays."""
        due = (name for name, digest in digests.items() if self._is_unfinished(name, digest))
        patch = {name: self._finishing(name) for name in due if self.has_settings(name)}
        self._write(self._final, {name: each for name, each in patch.items() if each})

    def _finishing(self, name: str) -> Patch:
        present = self.record(name)
        interim = self._interim(name)
        for pattern in self._interim_patterns(name):
            interim["protect"][pattern] = present["protect"][pattern]
        patch = difference(interim, self._final[name])
        if present.get("about", IN_PROGRESS) != IN_PROGRESS:
            patch.pop("about", None)
        stale = [key for key in present.get("imported", {}) if key.startswith(PREFIX)]
        if stale:
            patch["imported"] = dict.fromkeys(stale) | patch.get("imported", {})
        if "unfinished" in present:
            patch["unfinished"] = None
        return patch

    def _is_unfinished(self, name: str, digest: str) -> bool:
        return _is_interim(self.record(name), digest)

    def _interim_patterns(self, name: str) -> list[str]:
        rules = self.record(name).get("protect", {})
        saved = self._final.get(name, {}).get("protect", {})
        return [pattern for pattern in saved if rules.get(pattern) in _INTERIM_RULES]

    def _interim(self, name: str) -> ShownRecord:
        rules = {pattern: ShownRule(push=[]) for pattern in self._final[name].get("protect", ())}
        return {"about": IN_PROGRESS, "protect": rules} if rules else {"about": IN_PROGRESS}

    def _write(self, after: Mapping[str, ShownRecord], patch: Patch) -> None:
        """``after`` has the records that result from the patch."""
        for portion in portions(patch, self._present):
            check_with = f"gitquorum repo show {next(iter(portion))}"
            failed = "its settings were not written"
            change(self._source.url, portion, failed, check_with=check_with, wikis=False)
            self._present |= {name: after[name] for name in portion}


def _restrictions(record: ShownRecord, names: Collection[str]) -> ShownRecord:
    rules = rules_naming(record.get("protect", {}), names.__contains__)
    return ShownRecord(
        about=record.get("about", ""),
        topics=record.get("topics", []),
        archived=record.get("archived", False),
        proposals="off" if record.get("proposals") == "off" else "members",
        archive_lfs=record.get("archive_lfs", False),
        autolinks=record.get("autolinks", {}),
        forbidden_methods=record.get("forbidden_methods", []),
        delete_merged_branches=record.get("delete_merged_branches", False),
        lost_files=record.get("lost_files", []),
        protect=rules,
        imported=record.get("imported", {}),
    )
