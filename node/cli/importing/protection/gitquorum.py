"""Reads the rules of a repository in another gitquorum cluster, including its owner's."""

from typing import Any

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import Response
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.rule import Rule
from node.cli.importing.protection.source_rules import Lack, SourceRule, SourceRules, lacking
from node.records.access.protection.fields import EVERY_WRITER, NAME_LISTS, SETTINGS, TRUSTED
from node.records.access.records import ROLES


class _Rule(Fields, frozen=True):
    """It lists what ``_translated`` copies or names, and so must not follow ``Protection``."""

    pattern: str
    owner: str | None = None
    push: Any = None
    force: Any = None
    statuses: Any = None
    strict: Any = None
    bypass: Any = None
    reporters: Any = None
    approvals: Any = None
    approvers: Any = None
    code_owners: Any = None
    skip_review: Any = None


class _Rules(Fields, frozen=True):
    repo_id: str
    rules: list[Json]


class _Repository(Struct):
    withheld: dict[str, str] = {}


def withheld_in(answer: Response) -> list[str]:
    """Reads a node's answer to ``GET /repos/…``. Raises ``CommandError``."""
    return list(answer.require(_Repository, "a repository").withheld)


def rules_in(answer: Response) -> SourceRules | None:
    """Returns ``None`` unless this is a node's answer to ``GET …/protection``."""
    try:
        found, unknown = parsed(answer.decoded(Json, "a list of rules"), _Rules)
    except CommandError:
        return None
    return SourceRules(list(map(_translated, found.rules)), lacks=unknown)


def _translated(shown: Json) -> SourceRule:
    found, unknown = parsed(shown, _Rule)
    fields = {field.name: field.of(shown) for field in SETTINGS}
    roles = {name: [each for each in fields[name] if each in ROLES] for name in NAME_LISTS}
    narrowed = [name for name in sorted(TRUSTED) if tuple(fields[name]) != EVERY_WRITER]
    lacks = {
        Lack.PEOPLE: any(roles[name] != fields[name] for name in NAME_LISTS),
        f"it chooses its {' and '.join(narrowed)}, and here every writer counts": narrowed,
    }
    # Admins take the place of the people who may push.
    rule = Rule.of(fields | roles | {"push": fields["push"]})
    name = f"{found.pattern} of {found.owner}" if found.owner else found.pattern
    return SourceRule(name, [found.pattern], rule, lacking(lacks) + unknown)
