"""Reads the rules of a repository in another gitquorum cluster, including its owner's."""

from typing import Any

from msgspec import Struct

from node.access.records import EVERY_WRITER, NAME_LISTS, ROLES
from node.client.errors import CommandError
from node.importing.hosts.api import Response
from node.importing.protection.rule import Rule, spelled_out
from node.importing.protection.source_rules import PEOPLE, SourceRule, SourceRules, lacking


class _Rules(Struct):
    repo_id: str
    rules: list[dict[str, Any]]


class _Repository(Struct):
    withheld: dict[str, str] = {}


def withheld_in(answer: Response) -> list[str]:
    """Reads a node's answer to ``GET /repos/…``. Raises ``CommandError``."""
    if answer.status != 200:
        raise CommandError(str(answer.refusal()))
    return list(answer.decoded(_Repository, "a repository").withheld)


def rules_in(answer: Response) -> SourceRules | None:
    """Returns ``None`` unless this is a node's answer to ``GET …/protection``."""
    try:
        found = answer.decoded(_Rules, "a list of rules")
    except CommandError:
        return None
    return SourceRules(list(map(_translated, found.rules)))


def _translated(shown: dict[str, Any]) -> SourceRule:
    fields = spelled_out(shown)
    roles = {name: [each for each in fields[name] if each in ROLES] for name in NAME_LISTS}
    narrowed = [name for name in ("approvers", "reporters") if tuple(fields[name]) != EVERY_WRITER]
    lacks = {
        PEOPLE: any(roles[name] != fields[name] for name in NAME_LISTS),
        f"it chooses its {' and '.join(narrowed)}, and here every writer counts": narrowed,
    }
    # Admins take the place of the people who may push.
    rule = Rule.of(fields | roles | {"push": fields["push"]})
    pattern = str(shown.get("pattern"))
    name = f"{pattern} of {shown['owner']}" if shown.get("owner") else pattern
    return SourceRule(name, [pattern], rule, lacking(lacks))
