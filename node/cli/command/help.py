"""Describes commands to people: in ``--help``, in usage errors, and in the manual's reference.

typer's own help shows Python's types, such as ``<bool>`` and ``<list[str]>``. This one shows what
a user types. A help text is plain text, without markup.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple, override

from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption
lazy from rich.console import Console
lazy from rich.panel import Panel
lazy from rich.table import Table

Parameter = TyperArgument | TyperOption


class Row(NamedTuple):
    """An argument, an option or a command, as it is typed and as it is explained."""

    name: str
    text: str


class Command(TyperCommand):
    """A command with this module's help."""

    @override
    def format_help(self, ctx: Any, formatter: Any) -> None:
        print_help(self, ctx, {})

    @override
    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        return ["[OPTIONS]", *(each.name for each in arguments_of(self.params))]


def print_help(
    command: TyperCommand | TyperGroup, ctx: Any, sections: Mapping[str, list[Row]]
) -> None:
    """Prints the help at the terminal's width. ``sections`` lists the commands of a group."""
    console = Console(markup=False, emoji=False, highlight=False)
    console.print("Usage:", ctx.command_path, *command.collect_usage_pieces(ctx), style="bold")
    console.print(f"\n{command.help or ''}\n")
    parameters = command.get_params(ctx)
    panels = {"Arguments": arguments_of(parameters), "Options": options_of(parameters), **sections}
    for title, rows in panels.items():
        if not rows:
            continue
        table = Table.grid(padding=(0, 2))
        table.add_column(style="bold cyan", max_width=console.width // 3, overflow="fold")
        table.add_column(overflow="fold")
        for row in rows:
            table.add_row(*row)
        console.print(Panel(table, title=title, title_align="left", border_style="dim"))
    if command.epilog:
        console.print(f"\n{command.epilog}")


def arguments_of(parameters: Iterable[object]) -> list[Row]:
    return [
        Row(_argument_name(each), _explanation(each))
        for each in parameters
        if isinstance(each, TyperArgument) and not each.hidden
    ]


def options_of(parameters: Iterable[object]) -> list[Row]:
    return [
        Row(_option_name(each), _explanation(each))
        for each in parameters
        if isinstance(each, TyperOption) and not each.hidden
    ]


def _argument_name(argument: TyperArgument) -> str:
    name = argument.metavar or _choices(argument) or argument.name.upper()
    if argument.nargs != 1:
        name += "..."
    return name if argument.required else f"[{name}]"


def _option_name(option: TyperOption) -> str:
    flags = ", ".join([*sorted(option.opts, key=len), *option.secondary_opts])
    return flags if option.is_flag else f"{flags} {_value_name(option)}"


def _value_name(option: TyperOption) -> str:
    """Without a ``metavar``, text is named after its option, as in ``--url URL``."""
    declared = option.metavar or _choices(option)
    if declared:
        return declared
    kind = option.type_descriptor
    if kind.is_path:
        return "PATH"
    if kind.is_datetime:
        return "TIME"
    if kind.annotation in (int, float):
        return "N"
    return max(option.opts, key=len).removeprefix("--").upper()


def _choices(parameter: Parameter) -> str:
    choices = parameter.type_descriptor.choices or ()
    return "|".join(str(getattr(each, "value", each)) for each in choices)


def _explanation(parameter: Parameter) -> str:
    sentences = [parameter.help or "", _range(parameter), _default(parameter)]
    if parameter.envvar:
        sentences.append(f"Environment: {parameter.envvar}.")
    if parameter.required and isinstance(parameter, TyperOption):
        sentences.append("Required.")
    return " ".join(filter(None, sentences))


def _range(parameter: Parameter) -> str:
    """A lower bound alone is 0 or 1, and goes without saying."""
    if parameter.min is None or parameter.max is None:
        return ""
    return f"From {parameter.min:,} to {parameter.max:,}."


def _default(parameter: Parameter) -> str:
    default = parameter.default
    if default in (None, "") or isinstance(default, bool):
        return ""
    shown = f"{default:g}" if isinstance(default, float) else getattr(default, "value", default)
    return f"Default: {shown}."
