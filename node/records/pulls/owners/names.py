"""Finds the accounts and groups that ``CODEOWNERS`` names. Former names count too."""

from collections.abc import Iterator
from functools import cache, partial
from itertools import islice

from node.protocol.model.ids import RepoId
from node.records.access.mail import account_with
from node.records.access.records import Group
from node.records.access.state import AccessState
from node.records.access.teams import by_slug, created_in, slug_of
from node.records.pulls import people
from node.records.pulls.owners.ownership import Outline, Problem

MEMBERS_EXAMINED = 200
"""If none of a group's first members can approve, an admin's approval does too."""


class OwnerNames:
    """Keeps its answers, so it serves one request."""

    def __init__(self, access: AccessState, repository: RepoId) -> None:
        self._access = access
        self._teams_of = cache(partial(created_in, access))
        self._may_write = cache(partial(people.may_write, access, repository=repository))
        self.resolve = cache(self._resolve)

    def _resolve(self, owner: str) -> str | None:
        """Returns the present name of the account or the group."""
        access = self._access
        if not owner.startswith("@"):
            return account_with(access, owner)
        first, _, slug = owner.removeprefix("@").partition("/")
        name = access.present_owner(first)
        if slug:
            # Gitea has a team's name in place of the slug.
            teams = self._teams_of(name)
            team = by_slug(access, name, slug, teams) or teams.get(slug_of(slug))
            return team.group if team else None
        return name if access.user(name) or isinstance(access.record(name), Group) else None

    def writers(self, owner: str) -> Iterator[str]:
        """Yields the account, or the first members of the group, if they may write."""
        access = self._access
        name = self.resolve(owner)
        if name is not None:
            members = [name] if access.user(name) else access.members(name)
            accounts = map(access.present_owner, islice(members, MEMBERS_EXAMINED))
            yield from filter(self._may_write, accounts)

    def problems_in(self, outline: Outline) -> Iterator[Problem]:
        """Unknown owners and those without the right get one text, which reveals no account."""
        for owner, lines in outline.owners.items():
            if not any(self.writers(owner)):
                text = (
                    f"{owner} is not an account or a group that may write here: correct it, or "
                    "give it the role write"
                )
                yield from (Problem(line, text) for line in lines)
