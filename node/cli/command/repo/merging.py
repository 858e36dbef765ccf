"""``gitquorum repo merging``: shows and changes how the pull requests of a repository or an owner
are merged."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.merge_settings import of_owner, of_repository
from node.cli.client.records import Patch, change, record_key
from node.cli.command.options import NodeUrl, RepoOrOwner
from node.cli.command.output import Output, facts
from node.records.access.merge_methods import METHODS, other_than


def merging(
    url: NodeUrl,
    name: RepoOrOwner,
    output: Output,
    methods: Annotated[
        str | None,
        typer.Option(
            "--methods",
            description="Allow only these of merge, squash and rebase. Separate them with commas.",
            metavar="LIST",
        ),
    ] = None,
    delete_branches: Annotated[
        bool | None,
        typer.Option(
            "--delete-branches/--no-delete-branches",
            description="Whether a branch is deleted after its merge, unless it is protected.",
        ),
    ] = None,
) -> None:
    """Show or choose the merge methods, and whether merged branches are deleted.

    A repository can allow fewer methods than its owner, but cannot undo the owner's choice."""
    key = record_key(name)
    patch: Patch = {}
    if methods is not None:
        patch["forbidden_methods"] = other_than(_parsed(methods))
    if delete_branches is not None:
        patch["delete_merged_branches"] = delete_branches
    if patch:
        failed = f"the merge settings of {key} are unchanged"
        change(url, {key: patch}, failed, check_with=f"gitquorum repo merging {key}")

    allowed, deletes = of_repository(url, key) if "/" in key else of_owner(url, key)
    shown = {"methods": ", ".join(allowed), "merged branches": "deleted" if deletes else "kept"}
    output.result({"name": key, "methods": allowed, "delete_branches": deletes}, facts(shown))
    has_other_methods = methods is not None and set(allowed) != _parsed(methods)
    if has_other_methods or delete_branches not in (None, deletes):
        owner = key.partition("/")[0]
        raise CommandError(
            "the choice is saved, but the owner's settings override it; "
            f"an admin of the owner can change them with: gitquorum repo merging {owner}"
        )


def _parsed(methods: str) -> set[str]:
    names = set(methods.lower().replace(",", " ").split())
    if not names or not names.issubset(METHODS):
        raise CommandError(
            "--methods takes one or more of merge, squash and rebase, such as squash,rebase",
            Exit.USAGE,
        )
    return names
