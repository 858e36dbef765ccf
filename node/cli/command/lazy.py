"""Command groups that import a command's module only when that command is used, so that every
command starts quickly."""

import ast
import gc
from collections import UserDict
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, override

import typer
from typer.core import TyperGroup
from typer.main import get_command

from node.cli.command.help import Command, Row, print_help
from node.cli.command.platforms import Unavailable, runs_here
lazy from node.cli.command.injection import callback_for  # not needed just to list the commands


class LazyGroup(TyperGroup):
    """A group whose commands are given as ``module:function``, relative to this package, or as
    command objects."""

    def __init__(self, **settings: Any) -> None:
        settings.update(no_args_is_help=True, rich_markup_mode="rich")
        super().__init__(**settings)
        self._entries = self.commands = _Commands(self.commands)

    @override
    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        entry = self._entries.data.get(cmd_name)
        command = f"{self.name} {cmd_name}" if ctx and ctx.parent else cmd_name
        if entry is None or isinstance(entry, TyperGroup) or runs_here(command):
            return super().get_command(ctx, cmd_name)
        return Unavailable(command, _help_of(entry))

    @override
    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Lists the commands without importing them."""
        sections = dict[str, list[Row]]()
        for name, entry in self._entries.data.items():
            summary = _help_of(entry).partition("\n\n")[0]
            sections.setdefault(self.section_of(name), []).append(Row(name, summary))
        print_help(self, ctx, sections)

    def section_of(self, name: str) -> str:
        """Returns the command's heading in the help."""
        return "Commands"


class SectionedGroup(LazyGroup):
    """A group whose help lists the commands under several headings."""

    def __init__(self, sections: dict[str, dict[str, Any]], **settings: Any) -> None:
        commands = {name: entry for each in sections.values() for name, entry in each.items()}
        super().__init__(commands=commands, **settings)
        self._sections = sections

    def section_of(self, name: str) -> str:
        return next(title for title, section in self._sections.items() if name in section)


def resume_collection() -> None:
    """Re-enables garbage collection after the imports, and excludes all objects loaded so far from
    collection.

    Modules are never freed. Scanning their objects would take a tenth of the startup time, and
    later stall the event loop.
    """
    if not gc.isenabled():
        gc.freeze()
        gc.enable()


class _Commands(UserDict[str, Any]):
    def __getitem__(self, name: str) -> Any:
        entry = self.data[name]
        if isinstance(entry, str):
            return _load(name, entry)
        entry.name = name
        return entry


def _load(name: str, entry: str) -> Any:
    module, _, function = entry.partition(":")
    implementation = getattr(import_module(f"{__package__}.{module}"), function)
    callback = callback_for(implementation, resume_collection)
    app = typer.Typer(add_completion=False, rich_markup_mode="rich")
    app.command(name, cls=Command, description=_unwrapped(implementation.__doc__))(callback)
    return get_command(app)


def _help_of(entry: str | TyperGroup) -> str:
    if not isinstance(entry, str):
        return entry.help or ""
    module, _, function = entry.partition(":")
    return _unwrapped(_docstrings(module)[function])


def _unwrapped(docstring: str | None) -> str:
    """Joins the lines of each paragraph, so that the help wraps at the terminal's width."""
    paragraphs = (docstring or "").split("\n\n")
    return "\n\n".join(" ".join(paragraph.split()) for paragraph in paragraphs)


@cache
def _docstrings(module: str) -> dict[str, str | None]:
    """Reads the docstrings of a module's functions from its source, which is much faster than
    importing it."""
    source = Path(__file__).parent.joinpath(*module.split(".")).with_suffix(".py").read_bytes()
    return {
        each.name: ast.get_docstring(each)
        for each in ast.parse(source).body
        if isinstance(each, ast.FunctionDef)
    }
