"""The result of an import."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from node.cli.client.progress import Reporter, announce
from node.cli.importing.pointers import some_of
from node.common.text.wording import counted
from node.protocol.model.names import STANDARD_NAMESPACES


@dataclass(frozen=True, slots=True)
class Report:
    """The result of an import.
    Comparisons are based on the cluster's state after the last write."""

    repo_id: str
    source: str
    head: str | None
    created: bool
    """Whether this run created the repository, or finished an interrupted import."""
    refs: Mapping[str, str]
    """The refs selected in the source, keyed by their names in the cluster."""
    written: int
    deleted: int
    differing: list[str]
    """The source's refs that are missing or have a different value in the cluster."""
    only_here: list[str]
    large_files: int
    """The number of large files referenced in the source's history."""
    uploaded: int
    missing_files: list[str]
    """The SHA-256 and one path of each large file missing from the cluster."""
    rules_written: int
    missing_rules: list[str]
    """The source's protection rules that the cluster does not fully enforce, with the reasons."""
    left_out: list[str]
    warnings: list[str]
    problem: str
    """Why the command must fail, or an empty string."""

    @property
    def has_changed(self) -> bool:
        return bool(self.written or self.deleted or self.uploaded or self.rules_written)

    def summary(self) -> str:
        rules = f", {counted(self.rules_written, 'protection rule')}" if self.rules_written else ""
        if not self.created:
            if not self.has_changed:
                return f"{self.repo_id} is {'unchanged' if self.problem else 'up to date'}"
            uploaded = f", {counted(self.uploaded, 'large file')} uploaded" if self.uploaded else ""
            return (
                f"updated {self.repo_id}: {counted(self.written, 'ref')} written, "
                f"{self.deleted:,} deleted{uploaded}{rules}"
            )
        counts = self._counts()
        files = self.large_files - len(self.missing_files)
        told = (
            f"imported {self.repo_id}: {counted(counts['heads'], 'branch', 'branches')}, "
            f"{counted(counts['tags'], 'tag')}"
        )
        told += f", {counted(counts['notes'], 'note')}"
        told += f", {counted(counts['other_refs'], 'other ref')}" if counts["other_refs"] else ""
        return told + (f", {counted(files, 'large file')}" if files else "") + rules

    def as_json(self) -> dict[str, Any]:
        return {
            "repo_id": self.repo_id,
            "source": self.source,
            "head": self.head,
            **self._counts(),
            "large_files": self.large_files - len(self.missing_files),
            "left_out": self.left_out,
            "created": self.created,
            "written": self.written,
            "deleted": self.deleted,
            "uploaded": self.uploaded,
            "differing": self.differing,
            "only_here": self.only_here,
            "missing_files": self.missing_files,
            "rules_written": self.rules_written,
            "missing_rules": self.missing_rules,
            "warnings": self.warnings,
        }

    def _counts(self) -> dict[str, int]:
        counts = {
            what.split("/")[1]: sum(ref.startswith(what) for ref in self.refs)
            for what in STANDARD_NAMESPACES
        }
        return counts | {"other_refs": len(self.refs) - sum(counts.values())}


def announce_losses(losses: Sequence[str], reporter: Reporter) -> None:
    announce((f"--prune {line}" for line in losses), reporter)


def lacking_rules(name: str, missing: Sequence[str]) -> str:
    lines = "".join(f"\n  {each}" for each in missing)
    return (
        f"{name} lacks some of the source's protection; to accept that, add --missing-rules, "
        f"and set what you need with gitquorum repo protect {name}:{lines}"
    )


def divergence(name: str, refs: list[str]) -> str:
    return (
        f"{name} differs from the source in {counted(len(refs), 'ref')}; merge the changes into "
        f"the source, or overwrite them here with --update --prune:{some_of(refs)}"
    )
