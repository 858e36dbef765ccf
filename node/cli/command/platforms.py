"""Says which commands cannot run on this system, and stands in for them.

A command that is not listed here is a client of a cluster, and works on Windows and macOS too. An
import contract keeps Unix modules off its path. Listed commands are never imported where they
cannot run.
"""

import sys
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.command.help import Command

RUN_NODES = frozenset(
    {
        *("up", "env", "down", "kill", "start", "broker", "link", "drill", "logs"),
        *("serve", "setup", "uninstall", "set-public-url", "install-certificate"),
        *("node join", "node reset", "node replace", "repo rescue", "schedule-backup", "audit"),
    }
)
"""These commands and groups run nodes, or open their data."""
USE_NODE_KEYS = frozenset(
    {
        *("init", "node-key", "renew-certificate", "ca", "ssh rotate", "hook rotate"),
        *("node add", "node drain", "node remove", "node update", "node replicas"),
        *("node read-replicas", "node home", "rejoin", "token operator"),
    }
)
"""These only read or write a node's keys, which need Unix permissions. macOS has those."""


def runs_on(platform: str, command: str) -> bool:
    """``platform`` is a value of ``sys.platform``, and ``command`` has the form ``node join``."""
    names = {command, command.partition(" ")[0]}
    if names & RUN_NODES:
        return platform == "linux"
    return platform != "win32" or not names & USE_NODE_KEYS


def runs_here(command: str) -> bool:
    return runs_on(sys.platform, command)


class Unavailable(Command):
    """Takes any arguments, and fails. Its help still says what the command does."""

    def __init__(self, command: str, description: str) -> None:
        self._reason = (
            f"{command} needs Linux, so run it on a node's machine, in WSL, "
            "or in a container of Docker Compose"
        )
        super().__init__(
            command.rpartition(" ")[2],
            help=f"{description}\n\ngitquorum {self._reason}.",
            epilog="For its options, see: gitquorum manual reference/commands",
            context_settings={"ignore_unknown_options": True, "allow_extra_args": True},
        )

    def invoke(self, ctx: Any) -> None:
        raise CommandError(self._reason, Exit.USAGE)
