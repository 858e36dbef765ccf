"""The sections of ``gitquorum --help``: commands grouped by task."""

from typing import Any

from typer.core import TyperGroup

SECTIONS = {
    "Get started": ("up", "env", "open", "status", "down"),
    "Use a remote cluster": ("login", "whoami", "logout"),
    "Work with repositories": ("repo", "lfs", "hook", "quota", "tx"),
    "Manage access": ("user", "group", "token", "key", "access", "audit"),
    "Deploy and upgrade": ("init", "serve", "node", "upgrade", "node-key", "renew-certificate", "ca", "ssh"),
    "Diagnose": ("doctor", "logs", "selfcheck", "verify"),
    "Back up and recover": ("backup", "restore", "repair", "dataloss", "rejoin"),
    "Test fault tolerance": ("kill", "start", "broker", "link", "drill"),
}


class SectionedGroup(TyperGroup):
    """Lists commands in the order of ``SECTIONS``, followed by any that it omits."""

    def list_commands(self, ctx: Any) -> list[str]:
        return list(dict.fromkeys([*(name for names in SECTIONS.values() for name in names), *self.commands]))

    def format_help(self, ctx: Any, formatter: Any) -> None:
        for title, names in SECTIONS.items():
            for name in names:
                command: Any = self.commands[name]
                command.rich_help_panel = title
        super().format_help(ctx, formatter)
