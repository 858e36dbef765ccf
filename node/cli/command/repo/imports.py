"""``gitquorum repo import``: the options and the output. ``node.cli.importing`` does the work."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, TypedDict

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import clone_url
from node.cli.command.options import ClientUrl, Confirm, Consent, NodeUrl, never_ask
from node.cli.command.output import Output
from node.cli.command.previews import review
from node.cli.command.repo.import_summary import as_json, as_text, show_previews
from node.cli.command.termination import ending_like_ctrl_c
from node.cli.importing import (
    Job,
    import_all,
    import_repository,
    plan_people,
    preview_all,
    pruned_refs,
)
from node.common.text.wording import left_out_lines
from node.records.access.removals import Removal

JOBS = 4
NOT_COPIED = ["releases", "topics", "wiki", "issues", "pull_requests"]
"""What the import of a single URL leaves at a host."""


class _Scope(TypedDict):
    """The options of ``--all`` that its dry runs share."""

    jobs: int
    exclude: Sequence[str]


def import_(
    url: NodeUrl,
    source: Annotated[
        str,
        typer.Argument(
            description="URL or folder, as for git clone. With --all, an owner's URL.",
            metavar="URL",
        ),
    ],
    name: Annotated[
        str | None,
        typer.Argument(
            description="Name of the new repository. With --all, give only its owner, or omit it.",
            metavar="OWNER/REPO",
        ),
    ],
    output: Output,
    *,
    all_: Annotated[
        bool,
        typer.Option(
            "--all",
            description=(
                "Import every repository of an owner on GitHub, Gitea or GitLab. "
                "Set GITQUORUM_SOURCE_TOKEN for private ones."
            ),
        ),
    ] = False,
    jobs: Annotated[
        int | None,
        typer.Option(
            ge=1, le=16, description=f"With --all: how many imports run at once. Default: {JOBS}."
        ),
    ] = None,
    exclude: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PATTERN",
            description="With --all: leave out these repositories, such as 'old-*'. Repeatable.",
        ),
    ] = None,
    public: Annotated[
        bool,
        typer.Option(
            "--public",
            description="With --all: make a new repository public if its source needs no sign-in.",
        ),
    ] = False,
    people: Annotated[
        Path | None,
        typer.Option(
            metavar="PLAN",
            description=(
                "With --all: also bring members, teams and collaborators from GitHub or Gitea. "
                "The plan is written to this file, where you can edit it."
            ),
        ),
    ] = None,
    update: Annotated[
        bool,
        typer.Option(
            "--update",
            description=(
                "Bring an imported repository up to date. Changes made in this cluster are kept."
            ),
        ),
    ] = False,
    prune: Annotated[
        bool,
        typer.Option(
            "--prune",
            description=(
                "With --update: overwrite changes made here, and delete what the source lacks."
            ),
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run",
            description="Only show what --prune would remove, or write the plan of --people.",
        ),
    ] = False,
    allow_unrelated: Annotated[
        bool,
        typer.Option(
            "--allow-unrelated-histories",
            description="Continue or update a repository that came from another source.",
        ),
    ] = False,
    skip_invalid_refs: Annotated[
        bool,
        typer.Option(
            "--skip-invalid-refs",
            description="Leave out refs whose names are too long or not UTF-8.",
        ),
    ] = False,
    missing_files: Annotated[
        bool, typer.Option("--missing-files", description="Skip files that the source has lost.")
    ] = False,
    missing_rules: Annotated[
        bool,
        typer.Option(
            "--missing-rules", description="Succeed even if some protection rules cannot be copied."
        ),
    ] = False,
    missing_pulls: Annotated[
        bool,
        typer.Option(
            "--missing-pulls",
            description="With --all: succeed even if some pull requests cannot be copied.",
        ),
    ] = False,
    client_url: ClientUrl = "",
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
) -> dict[str, Any]:
    """Copy a repository from another Git server: branches, tags, notes, default branch, large
    files and protection rules.

    A new repository is private. Pull requests, releases, topics and wikis are copied only with
    --all. The command needs space for the whole repository in TMPDIR. With --update, it uses
    ~/.cache/gitquorum/imports instead. If the command is interrupted, run it again."""
    if prune and not update:
        raise CommandError("--prune needs --update", Exit.USAGE)
    if dry_run and not (prune or people):
        raise CommandError("--dry-run needs --update --prune, or --people", Exit.USAGE)
    if people and not all_:
        raise CommandError("--people needs --all, with the URL of the owner", Exit.USAGE)
    if people and str(people).startswith("-"):
        raise CommandError("--people needs the name of a file, such as people.txt", Exit.USAGE)
    if allow_unrelated and all_:
        raise CommandError(
            "--allow-unrelated-histories cannot be used with --all; "
            "import that repository on its own",
            Exit.USAGE,
        )
    if not all_ and (name is None or jobs is not None):
        if name:
            problem = "--jobs needs --all"
        else:
            problem = "name the new repository as OWNER/REPO, or add --all for an owner's URL"
        raise CommandError(problem, Exit.USAGE)
    if exclude and not all_:
        raise CommandError("--exclude needs --all", Exit.USAGE)
    if missing_pulls and not all_:
        raise CommandError("--missing-pulls needs --all", Exit.USAGE)
    if public and not all_:
        raise CommandError(
            f"--public needs --all; after this import, run: gitquorum repo edit {name} --public",
            Exit.USAGE,
        )
    name = name or ""
    job = Job(
        source,
        name,
        update=update,
        prune=prune,
        allow_unrelated=allow_unrelated,
        skip_invalid_refs=skip_invalid_refs,
        missing_files=missing_files,
        missing_rules=missing_rules,
        missing_pulls=missing_pulls,
        public=public or None,
        client_url=client_url,
        confirm=consent,
    )
    scope = _Scope(jobs=jobs or JOBS, exclude=exclude or ())
    # A preview reads the source once more, so a script gets only the report of the run.
    if prune and not dry_run and confirm is not never_ask:
        if all_:
            preview = preview_all(url, job, output, **scope)
            removals = _removals(preview.losses)
            try:
                preview.check()
            except CommandError as error:
                removals.append(Removal(f"perhaps remove more: {error}"))
        else:
            removals = _removals({name: pruned_refs(url, job, output)})
        review(removals, output, confirm)
    if all_ and dry_run:
        planned = plan_people(url, job, output, **scope, people=people) if people else None
        previewed = preview_all(url, job, output, **scope) if prune else None
        result = show_previews(previewed.losses if previewed else None, output, planned)
        if previewed:
            previewed.check()
        return result
    if all_:
        with ending_like_ctrl_c():
            outcome = import_all(url, job, output, **scope, people=people)
        result = as_json(outcome)
        output.result(result, as_text(outcome, result))
        outcome.check()
        return result
    if dry_run:
        return show_previews({name: pruned_refs(url, job, output)}, output)
    with ending_like_ctrl_c():  # the import removes a repository that it has left empty
        report = import_repository(url, job, output)
    advice = (
        [f"clone it with: git clone {clone_url(client_url or url, name)}"] if report.created else []
    )
    if report.created and not os.path.exists(source):
        advice.insert(
            0,
            "pull requests, releases, topics and the wiki were not copied; "
            "--all with the owner's URL copies them",
        )
    result = report.as_json() | {"not_copied": NOT_COPIED}
    output.result(result, "\n".join([report.summary(), *left_out_lines(report.left_out), *advice]))
    for warning in report.warnings:
        output.warning(warning)
    if report.problem:
        raise CommandError(report.problem)
    return result


def _removals(losses: Mapping[str, Sequence[str]]) -> list[Removal]:
    return [
        Removal(f"update {name} with --prune, which {line}")
        for name in sorted(losses)
        for line in losses[name]
    ]
