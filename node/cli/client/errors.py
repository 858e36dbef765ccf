"""The failure of an operation. Scripts may rely on its code (``docs/use/laptops.md``)."""

from enum import IntEnum


class Exit(IntEnum):
    """The exit code of the process."""

    OK = 0
    """The command succeeded, or there was nothing to do."""
    FAILED = 1
    """The command failed and printed the reason."""
    USAGE = 2
    """The command line is wrong, or does not fit the existing cluster."""
    NOT_FOUND = 3
    """No such node, repository or transaction."""
    UNAVAILABLE = 4
    """No node answers, or no quorum was reached.
    The request certainly had no effect, so a retry is safe."""
    UNKNOWN = 5
    """The request was sent, but its outcome is not known yet. Query the transaction to find out."""


class CommandError(Exception):
    """Ends a command with a one-line error message that tells the user what to do."""

    def __init__(self, message: str, code: Exit = Exit.FAILED) -> None:
        super().__init__(message)
        self.code = code


class ConsentNeeded(CommandError):
    """There is no terminal for a question.
    The message is followed by the command line with ``--yes``."""

    def __init__(self, question: str) -> None:
        refusal = "nothing was changed, because there is no terminal to ask on"
        super().__init__(f"{question}\n{refusal}; to agree, add --yes", Exit.USAGE)
