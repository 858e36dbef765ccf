"""Recognizes a repository that is half restored or half imported.
No client may clone, fetch or fork such a repository."""

from node.protocol.model.ids import RefName
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.protocol.model.register import Register

COMMANDS = {"restore": "gitquorum restore", "import": "gitquorum repo import"}


def unfinished_command(register: Register) -> str:
    """Returns the command that left an import or restore unfinished, or an empty string."""
    for purpose, command in COMMANDS.items():
        folders = (RefName(prefix + purpose) for prefix in INCOMPLETE_PREFIXES)
        if any(folder in register.refs.folders for folder in folders):
            return command
    return ""


def why_incomplete(register: Register) -> str:
    """Returns the refusal for a client, or an empty string if the repository is complete."""
    command = unfinished_command(register)
    if not command:
        return ""
    return (
        f"the repository is incomplete until '{command}' has finished; "
        "if that command was interrupted, run it again"
    )
