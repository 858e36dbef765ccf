"""The options of ``gitquorum repo protect`` that set the fields of a rule."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated, Any

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import Patch
from node.records.access.protection.fields import (
    APPROVALS_MAX,
    SETTINGS,
    Aspect,
    Holds,
    RuleField,
    defaults_of,
)

NO_STATUSES = dict.fromkeys(name for name in defaults_of(Aspect.STATUSES) if name != "strict")
"""``strict`` may still apply to the rule's approvals."""
NO_APPROVALS = dict.fromkeys(defaults_of(Aspect.REVIEW))

_SINGULAR = {"statuses": "status", "reporters": "reporter", "approvers": "approver"}


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleOptions:
    """An option has the name of its field, in the singular if it takes one item at a time.
    A list of exemptions has a second option, which begins with ``no_`` and empties it."""

    push: Annotated[
        list[str] | None,
        typer.Option(
            description=(
                "Who may push to these refs: read, write, admin, an account or a group. Repeatable."
            ),
            metavar="NAME",
        ),
    ] = None
    force: Annotated[
        list[str] | None,
        typer.Option(
            description="Who may also force-push or delete them. Default: admin.", metavar="NAME"
        ),
    ] = None
    status: Annotated[
        list[str] | None,
        typer.Option(
            description="Accept only commits on which this status has succeeded. Repeatable.",
            metavar="CONTEXT",
        ),
    ] = None
    strict: Annotated[
        bool | None,
        typer.Option(
            "--strict/--no-strict",
            description=(
                "For a rule with statuses or approvals: also require that the new commit, or the "
                "pull request's head, contains the current commit, and forbid deletion."
            ),
        ),
    ] = None
    bypass: Annotated[
        list[str] | None,
        typer.Option(
            description="Who is exempt from the statuses and --strict. Repeatable.", metavar="NAME"
        ),
    ] = None
    no_bypass: Annotated[
        bool, typer.Option("--no-bypass", description="Remove all exemptions from the statuses.")
    ] = False
    reporter: Annotated[
        list[str] | None,
        typer.Option(
            description=(
                "Whose statuses count: an account, a group, admin, or token:NAME for a token or "
                "CI job of the repository. The value write lets every writer's statuses count, "
                "and is the default for a new rule. Repeatable."
            ),
            metavar="NAME",
        ),
    ] = None
    no_status: Annotated[
        bool, typer.Option("--no-status", description="Remove all required statuses from the rule.")
    ] = False
    approvals: Annotated[
        int | None,
        typer.Option(
            description=(
                "Let the branches move only by the merge of a pull request with this many "
                "approvals. Required statuses then apply to the pull request's head, so a rule "
                "that already has some becomes --strict, unless you add --no-strict."
            ),
            metavar="N",
            ge=0,
            le=APPROVALS_MAX,
        ),
    ] = None
    approver: Annotated[
        list[str] | None,
        typer.Option(
            description=(
                "Whose approvals count: a group, an account or admin. The value write lets every "
                "writer's approvals count, and is the default for a new rule. Repeatable."
            ),
            metavar="NAME",
        ),
    ] = None
    code_owners: Annotated[
        bool | None,
        typer.Option(
            "--code-owners/--no-code-owners",
            description=(
                "For a rule with approvals: each changed path also needs the approval of one of "
                "its owners in CODEOWNERS."
            ),
        ),
    ] = None
    skip_review: Annotated[
        list[str] | None,
        typer.Option(
            description="Who may push or merge without approvals. Repeatable.", metavar="NAME"
        ),
    ] = None
    no_skip_review: Annotated[
        bool, typer.Option("--no-skip-review", description="Remove all exemptions from review.")
    ] = False
    no_approvals: Annotated[
        bool,
        typer.Option(
            "--no-approvals", description="Stop requiring pull requests, and keep the rest."
        ),
    ] = False

    def patch(self, *, adds: bool) -> Patch:
        """Returns the fields that the options change. Raises ``CommandError`` if they conflict."""
        patch: Patch = {}
        for field in SETTINGS:
            patch |= self._patch_of(field)
        if self.no_status:
            _check_unset(patch, Aspect.STATUSES, "--no-status")
            patch |= NO_STATUSES
        if self.no_approvals:
            _check_unset(patch, Aspect.REVIEW, "--no-approvals")
            patch |= NO_APPROVALS
        lists = [field for field in SETTINGS if field.is_list]
        if adds and not any(patch.get(field.name) for field in lists):
            raise CommandError(f"--add needs {_one_of(lists)}", Exit.USAGE)
        return patch

    def _patch_of(self, field: RuleField) -> Patch:
        value: Any = getattr(self, _parameter_of(field))
        if field.holds is Holds.EXEMPT and getattr(self, f"no_{field.name}"):
            if value:
                conflict = f"{option_of(field)} cannot be used with {option_of(field, 'no-')}"
                raise CommandError(conflict, Exit.USAGE)
            return {field.name: None}
        if value in (None, []):
            return {}
        if isinstance(value, list):
            return {field.name: list(dict.fromkeys(value))}
        return {field.name: None if value is False else value}


def option_of(field: RuleField, prefix: str = "") -> str:
    return f"--{prefix}{_parameter_of(field).replace('_', '-')}"


def _parameter_of(field: RuleField) -> str:
    return _SINGULAR.get(field.name, field.name)


def _check_unset(patch: Patch, aspect: Aspect, option: str) -> None:
    fields = [field for field in SETTINGS if field.aspect is aspect]
    if any(patch.get(field.name) is not None for field in fields):
        raise CommandError(f"{option} cannot be used with {_one_of(fields)}", Exit.USAGE)


def _one_of(fields: Iterable[RuleField]) -> str:
    *others, last = map(option_of, fields)
    return f"{', '.join(others)} or {last}"
