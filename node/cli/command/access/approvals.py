"""The options of ``gitquorum repo protect`` that require pull requests."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import Patch
from node.common.answers.access import ProtectionRule
from node.common.answers.records import ShownRule
from node.records.access.records import APPROVALS_MAX, EVERY_WRITER, REVIEW_FIELDS

Approvals = Annotated[
    int | None,
    typer.Option(
        description=(
            "Let the branches move only by the merge of a pull request with this many approvals. "
            "Required statuses then apply to the pull request's head, so a rule that already has "
            "some becomes --strict, unless you add --no-strict."
        ),
        metavar="N",
        ge=0,
        le=APPROVALS_MAX,
    ),
]
Approvers = Annotated[
    list[str] | None,
    typer.Option(
        description=(
            "Whose approvals count: a group, an account or admin. The value write lets every "
            "writer's approvals count, and is the default for a new rule. Repeatable."
        ),
        metavar="NAME",
    ),
]
CodeOwners = Annotated[
    bool | None,
    typer.Option(
        "--code-owners/--no-code-owners",
        description=(
            "For a rule with approvals: each changed path also needs the approval of one of its "
            "owners in CODEOWNERS."
        ),
    ),
]
SkipReview = Annotated[
    list[str] | None,
    typer.Option(
        description="Who may push or merge without approvals. Repeatable.", metavar="NAME"
    ),
]
NoSkipReview = Annotated[
    bool, typer.Option("--no-skip-review", description="Remove all exemptions from review.")
]
NoApprovals = Annotated[
    bool,
    typer.Option("--no-approvals", description="Stop requiring pull requests, and keep the rest."),
]

NO_APPROVALS = dict.fromkeys(REVIEW_FIELDS)


def review_patch(
    approvals: int | None,
    approvers: list[str] | None,
    skip_review: list[str] | None,
    *,
    code_owners: bool | None,
    no_skip_review: bool,
    no_approvals: bool,
) -> Patch:
    """Returns the fields of the rule that the options change."""
    if skip_review and no_skip_review:
        raise CommandError("--skip-review cannot be used with --no-skip-review", Exit.USAGE)
    if no_approvals and (approvals is not None or approvers or skip_review or code_owners):
        raise CommandError(
            "--no-approvals cannot be used with --approvals, --approver, --code-owners or "
            "--skip-review",
            Exit.USAGE,
        )
    if no_approvals:
        return dict(NO_APPROVALS)

    patch: Patch = {}
    if approvals is not None:
        patch["approvals"] = approvals
    if approvers:
        patch["approvers"] = list(dict.fromkeys(approvers))
    if code_owners is not None:
        patch["code_owners"] = code_owners or None
    if skip_review or no_skip_review:
        patch["skip_review"] = list(dict.fromkeys(skip_review or ())) or None
    return patch


def required_approvals(rule: ShownRule | ProtectionRule) -> str:
    """Returns a rule's cell in the table of rules."""
    if rule.get("approvals") is None:
        return ""
    notes = [str(rule["approvals"])]
    approvers = tuple(rule.get("approvers", EVERY_WRITER))
    if approvers != EVERY_WRITER:
        notes.append(f"from: {', '.join(approvers) or 'nobody'}")
    if rule.get("code_owners"):
        notes.append("code owners")
    if exempt := rule.get("skip_review"):
        notes.append(f"skip review: {', '.join(exempt)}")
    return "; ".join(notes)
