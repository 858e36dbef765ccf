"""Tells which account or group here stands for a person or a team of the source."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Directory:
    accounts: Mapping[int, str] = field(default_factory=dict)
    """The present names, by the person's ID at the source."""

    def account_of(self, person_id: int | None) -> str | None:
        """Also knows the people whom an earlier import has brought, and who have left since."""
        return None if person_id is None else self.accounts.get(person_id)
