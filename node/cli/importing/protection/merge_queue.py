"""The settings of a merge queue, which have the same names on GitHub and Gitea.
Here, a queue is a strict rule that requires pull requests."""

from typing import ClassVar

from node.cli.importing.protection.fields import Fields
from node.cli.importing.protection.source_rules import ALL_METHODS, Methods


class MergeQueue(Fields, frozen=True):
    merge_method: str | None = None

    # Here, every entry is tested before it lands.
    HARMLESS: ClassVar = {
        "check_response_timeout_minutes",
        "grouping_strategy",
        "max_entries_to_build",
        "max_entries_to_merge",
        "min_entries_to_merge",
        "min_entries_to_merge_wait_minutes",
    }

    @property
    def methods(self) -> Methods:
        return ALL_METHODS & {self.merge_method.lower()} if self.merge_method else ALL_METHODS
