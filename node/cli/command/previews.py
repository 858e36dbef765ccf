"""How a command states what it deletes or replaces.
``--dry-run`` prints the same statement as a real run, and stops there."""

from collections.abc import Container, Iterable, Mapping
from typing import Annotated

import typer

from node.cli.client.rest import NodeAnswer
from node.cli.command.options import Confirm
from node.cli.command.output import Output
from node.common.answers.access import AccessChanged
from node.common.text.printable import printable
from node.records.access.removals import Removal

DryRun = Annotated[bool, typer.Option("--dry-run", description="Only show what would be deleted.")]

REMOVALS_SHOWN_MAX = 100


def review(removals: Iterable[Removal], output: Output, confirm: Confirm, hint: str = "") -> None:
    """Shows what an edit is about to remove, and asks if that weakens a rule or deletes data.
    ``hint`` says how to keep it."""
    found = sorted(removals, key=lambda each: not each.needs_consent)
    if not found:
        return
    lines = [f"  {printable(each.text)}" for each in found[:REMOVALS_SHOWN_MAX]]
    if len(found) > len(lines):
        lines.append(f"  and {len(found) - len(lines):,} more")
    output.progress("\n".join(("This will:", *lines)))
    if hint:
        output.warning(hint)
    if any(each.needs_consent for each in found):
        confirm("Continue?")


def drops_more(removals: Iterable[Removal], with_add: Container[Removal]) -> bool:
    """Whether replacing a list weakens anything that extending it would keep. The command line does
    not name that, so it needs ``Consent``."""
    return any(each.needs_consent and each not in with_add for each in removals)


def show_replaced(answer: AccessChanged, output: Output) -> None:
    """Shows the former values after an edit that needs no ``review``."""
    for change in answer.get("changes", ()):
        if change["before"] is not None:
            output.progress(printable(change["text"]))


def show_dry_run(result: Mapping[str, object], statement: Iterable[str], output: Output) -> None:
    output.result(
        {**result, "dry_run": True},
        "\n".join([*statement, "Nothing was changed, because this is a dry run."]),
    )


def preview_in[Body: Mapping[str, object]](
    answer: NodeAnswer, failed: str, shape: type[Body], *, required: bool
) -> Body | None:
    """Returns a node's preview. Unless it is ``required``, only a lack of rights is an error."""
    if required or answer.ok or answer.status in (401, 403):
        return answer.require(failed, shape)
    return None
