"""Describes what it costs to revoke the things that a departing account has created."""

from collections.abc import Iterable

from node.access.offboarding.effects import revocation_costs
from node.answers.offboarding import Effect

CREDENTIAL_KINDS = ("token", "key", "job")


def costs_of(heading: str, effects: Iterable[Effect]) -> list[str]:
    """Lists what it costs others if these effects are revoked."""
    revocable = [each for each in effects if each["revocable"]]
    holders = (each["record"] for each in revocable if each["kind"] in CREDENTIAL_KINDS)
    costs = revocation_costs(
        (holder for holder in holders if "/" not in holder),
        ends_backups=any(each["kind"] == "setting" for each in revocable),
    )
    return [heading, *(f"  {each}" for each in costs)] if costs else []
