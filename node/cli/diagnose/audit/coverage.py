"""Counts what an audit has verified, and tells the user."""

import sys
from dataclasses import dataclass, field

from node.cli.client.progress import Reporter
from node.cli.diagnose.audit.proof import Checked
from node.common.text.wording import counted

WARNINGS_MAX = 20


@dataclass(slots=True)
class Coverage:
    total: int
    """How many changes the node should have."""
    unread: int
    """How many of them lie outside the period, and were not examined."""
    changes: int = 0
    failed: int = 0
    warnings: list[str] = field(default_factory=list)

    def count(self, row: Checked) -> None:
        if row.change:
            self.changes += 1
        else:
            self.failed += 1
        if row.warning and len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(row.warning)
        elif row.warning:
            self.warnings[WARNINGS_MAX:] = ["there are more such warnings; audit all history"]

    def tell(self, node: str, reporter: Reporter) -> None:
        sys.stdout.flush()
        for warning in self.warnings:
            reporter.warning(warning)
        said = (
            f"verified the signatures of {self.changes:,} of {counted(self.total, 'change')} "
            f"on {node}"
        )
        if self.unread:
            said += f"; skipped {self.unread:,} from other times"
        reporter.progress(said)
