"""Lists the commands without importing them."""

from node.cli.command.commands import SECTIONS
from node.cli.command.lazy import LazyGroup


def entries() -> dict[str, str]:
    """Returns ``module:function`` for each command, such as ``repo create``."""
    found = {}
    for section in SECTIONS.values():
        for name, entry in section.items():
            if isinstance(entry, LazyGroup):
                found |= {f"{name} {verb}": each for verb, each in entry.commands.data.items()}
            else:
                found[name] = entry or ""
    return found
