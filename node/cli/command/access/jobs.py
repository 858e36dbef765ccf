"""``gitquorum repo job``: manages CI jobs, which access a repository with OIDC claims instead of a
token."""

from collections.abc import Sequence
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import Patch, change_record, record, repository_key
from node.cli.command.options import Confirm, Consent, NodeUrl, RepoName, never_ask
from node.cli.command.output import Output, table
from node.cli.command.previews import drops_more, review
from node.common.answers.records import ShownJob, ShownRecord
from node.records.access.removals import removed_by

_ADD_HINT = "to keep the job's other claims, use --add"


def job(
    url: NodeUrl,
    name: RepoName,
    output: Output,
    job: Annotated[
        str | None,
        typer.Argument(
            description=(
                "The name under which the job appears in the history. Omit it to list all jobs."
            )
        ),
    ] = None,
    issuer: Annotated[
        str | None, typer.Argument(description="Name of the OIDC issuer in node.toml.")
    ] = None,
    subject: Annotated[
        str | None, typer.Argument(description="The job's OIDC subject (sub claim).")
    ] = None,
    claim: Annotated[
        list[str] | None,
        typer.Option(
            description="Another required claim, such as repository_id=456. Repeatable.",
            metavar="NAME=VALUE",
        ),
    ] = None,
    read: Annotated[bool, typer.Option("--read", description="Read-only access.")] = False,
    add: Annotated[
        bool,
        typer.Option(
            "--add", description="Add the claims to the job's others, instead of replacing them."
        ),
    ] = False,
    off: Annotated[bool, typer.Option("--off", description="Revoke its access.")] = False,
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
) -> None:
    """Give a CI job access to a repository through its OIDC identity.

    An existing job stays read-only, and keeps its claims unless you give others."""
    if add and (off or job is None):
        raise CommandError("--add needs a job, and cannot be used with --off", Exit.USAGE)
    if job is None:
        _show(url, name, output)
        return
    wanted = None
    if not off:
        if issuer is None or subject is None:
            raise CommandError(
                f"missing issuer or subject; usage: gitquorum repo job {name} {job} ISSUER SUBJECT",
                Exit.USAGE,
            )
        may = "read" if read else "write"
        wanted = {"issuer": issuer, "sub": subject, "claims": _claims(claim or ()), "may": may}
    _set(url, name, job, wanted, output, confirm, consent, add=add)


def _show(url: str, name: str, output: Output) -> None:
    found = record(url, repository_key(name), entries=False).get("jobs", {})
    rows = [
        (
            job,
            each.get("may", "write"),
            each["issuer"],
            each["sub"],
            ", ".join(map("=".join, each.get("claims", {}).items())),
        )
        for job, each in found.items()
    ]
    output.result(found, table(("job", "may", "issuer", "subject", "claims"), rows))


def _claims(claims: Sequence[str]) -> dict[str, str]:
    wanted = dict(claim.partition("=")[::2] for claim in claims)
    if not all(wanted.values()):
        raise CommandError(
            "--claim needs a name and a value: --claim repository_id=456", Exit.USAGE
        )
    return wanted


def _set(
    url: str,
    name: str,
    job: str,
    wanted: Patch | None,
    output: Output,
    confirm: Confirm,
    consent: Consent,
    *,
    add: bool,
) -> None:
    def patch_of(found: ShownRecord) -> Patch:
        present = found.get("jobs", {}).get(job)
        adding = {"jobs": {job: _entry(present, wanted, add=True)}}
        patch = {"jobs": {job: _entry(present, wanted, add=add)}}
        removals = removed_by(repository, found, patch)
        with_add = removed_by(repository, found, adding)
        ask = consent if drops_more(removals, with_add) else confirm
        review(removals, output, ask, _ADD_HINT if removals != with_add else "")
        return patch

    def read() -> ShownRecord:
        return record(url, repository, entries=False)

    repository = repository_key(name)
    failed = f"the access of the job {job} to {name} is unchanged"
    _, answer = change_record(
        url, repository, read, patch_of, failed, check_with=f"gitquorum repo job {name}"
    )
    output.result({"repo_id": repository, "job": job, "changed": bool(answer.get("changed"))})


def _entry(present: ShownJob | None, wanted: Patch | None, *, add: bool) -> Patch | None:
    if not (present and wanted):
        return wanted
    if present.get("may") == "read":
        wanted = wanted | {"may": "read"}
    if add or not wanted["claims"]:
        return wanted
    # Null deletes the old claims.
    return wanted | {"claims": dict.fromkeys(present.get("claims", {})) | wanted["claims"]}
