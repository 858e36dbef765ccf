"""Translates between GitHub's lists of users, teams and apps, and the names in a protection
rule."""

from collections.abc import Iterable

from msgspec import Struct

from api.github.repositories import owner_of
from api.github.request import ApiRequest
from api.github.settings import fixed, teams
from node.records.access.records import ROLES
from node.service.github.values import Json


class People(Struct, forbid_unknown_fields=True):
    users: list[str] | None = None
    teams: list[str] | None = None
    apps: list[str] | None = None


async def names_of(req: ApiRequest, asked: People, setting: str) -> list[str]:
    fixed.check({f"{setting}.apps": asked.apps}, {})
    users = [req.access_state.present_owner(name.lower()) for name in asked.users or ()]
    if not all(map(req.access_state.user, users)):
        raise fixed.invalid("Invalid users: each entry must be the name of an account.")
    return sorted({*users, *await teams.groups_of(req, asked.teams or [])})


def present_names(req: ApiRequest, names: Iterable[str]) -> list[str]:
    """Returns the accounts and groups in a list of a rule. GitHub cannot show roles."""
    return sorted(set(map(req.access_state.present_owner, names)).difference(ROLES))


def shown(req: ApiRequest, names: list[str]) -> Json:
    return {
        "users": [owner_of(req, name) for name in names if req.access_state.user(name)],
        "teams": [teams.shown(req, team) for team in teams.granted(req, names)],
        "apps": [],
    }
