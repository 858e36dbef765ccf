"""Lays out the findings of ``doctor``: as a list on a terminal, and as a table in a pipe."""

import textwrap
from collections.abc import Iterator, Sequence

from rich.console import Group
from rich.text import Text

from node.cli.command.output import table
from node.common.text.printable import printable
from node.service.checks.check import Check, shown_losses

_STYLES = {"ok": "green", "note": "yellow", "problem": "bold red"}
"""The states, in the order in which a terminal lists them."""
_INDENT = " " * len("PROBLEM  ")


def report(findings: Sequence[Check], terminal_width: int | None, *, remote: bool) -> Group:
    commands = map(printable, _commands(findings, remote=remote))
    if terminal_width:
        return Group(*_listed(findings, terminal_width), *commands)
    rows = [(_label(each), each.check, each.detail, each.fix) for each in findings]
    return Group(table(("", "check", "found", "fix with"), rows), *commands)


def _label(finding: Check) -> str:
    return "PROBLEM" if finding.state == "problem" else finding.state


def _listed(findings: Sequence[Check], width: int) -> Iterator[Text]:
    """The problems come last, where they stay on the screen."""
    for each in sorted(findings, key=lambda finding: list(_STYLES).index(finding.state)):
        label = _label(each)
        found = textwrap.fill(
            printable(f"{each.check}: {each.detail}"),
            width,
            initial_indent=_INDENT,
            subsequent_indent=_INDENT,
            break_long_words=False,
            break_on_hyphens=False,
        )
        yield Text.assemble((label, _STYLES[each.state]), found[len(label) :])
        if each.fix:
            # A fix often contains a command, which a line break would cut in two.
            yield Text.assemble(_INDENT, ("→ ", "bold"), printable(each.fix))


def _commands(findings: Sequence[Check], *, remote: bool) -> Iterator[str]:
    """Yields lines that can be pasted into a shell."""
    for each in findings:
        if not (each.commands or each.elsewhere):
            continue
        yield ""
        yield f"# {each.detail}"
        if not each.fix.startswith("gitquorum "):
            yield f"# {each.fix}"
        yield from (f"# {line}" for line in shown_losses(each.may_lose))
        yield from each.commands
        yield from (f"# {step.place}: {step.command}" for step in each.elsewhere)
    if remote and any(each.commands for each in findings):
        yield ""
        yield (
            "# Changes to nodes need a node's key: run these commands on a node's machine, "
            "with -C and its folder."
        )
