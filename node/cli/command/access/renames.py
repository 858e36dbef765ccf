"""``gitquorum user rename`` and ``gitquorum group rename``."""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import check_kind, owner_name
from node.cli.client.renames import steps
from node.cli.command.options import Consent, NodeUrl, never_ask
from node.cli.command.output import Output
from node.common.text.wording import counted

Old = Annotated[str, typer.Argument(description="The present name.", metavar="NAME")]
New = Annotated[str, typer.Argument(description="The new name.", metavar="NEW_NAME")]


def user(
    url: NodeUrl, name: Old, new_name: New, output: Output, consent: Consent = never_ask
) -> None:
    """Rename an account. Its rights, credentials and old URLs keep working.
    If interrupted, run it again."""
    _rename(url, "user", name, new_name, output, consent)


def group(
    url: NodeUrl, name: Old, new_name: New, output: Output, consent: Consent = never_ask
) -> None:
    """Rename a group. Its members, rights and old URLs keep working.
    If interrupted, run it again."""
    _rename(url, "group", name, new_name, output, consent)


def _rename(
    url: str, kind: str, name: str, new_name: str, output: Output, consent: Consent
) -> None:
    old = owner_name(name)
    new = owner_name(new_name)
    if old == new:
        raise CommandError(f"{old} has that name already: choose another one", Exit.USAGE)
    check_kind(url, old, kind)
    moved = 0
    changed = False
    for step in steps(url, kind, old, new, consent):
        moved = moved + step["repositories"]
        changed = changed or step["changed"]
        said = f"{old} is now {new}; {counted(moved, 'repository', 'repositories')} moved"
        if not step["finished"]:
            output.progress(f"{said} so far")
    for issuer in step["issuers"]:
        output.warning(
            f"the groups of the issuer {issuer} in node.toml still say {old}; "
            f"sign-ins follow the rename to {new}"
        )
    result = {
        "account" if kind == "user" else "group": new,
        "previous": old,
        "repositories_moved": moved,
        "changed": changed,
    }
    output.result(result, f"{said}, and the old URLs keep working")
