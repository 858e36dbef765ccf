"""A claim, the command that checks it, and how the command's output becomes a sentence."""

import re
from dataclasses import dataclass

PYTHON = ".venv/bin/python -m tests."


@dataclass(frozen=True)
class Proof:
    name: str
    claim: str
    command: str
    """A module below ``tests`` with its arguments, or a call of make.
    The claim holds if it exits with 0."""
    minutes: float
    """The usual duration. Long proofs start first, and a proof that takes far longer is stopped."""
    result: str
    """Each ``{}`` stands for one of the ``figures``."""
    figures: tuple[str, ...] = ()
    """Patterns for the output. A figure is the sum of the numbers that the pattern's group matches,
    or without a group the number of matches."""
    cores: float = 1
    """How much of the machine the proof needs. It is less than 1 if the proof mostly waits."""

    @property
    def shell_command(self):
        return self.command if self.command.startswith("make ") else PYTHON + self.command

    def result_of(self, output):
        """Raises ``LookupError`` if the output lacks a figure, or if the machine could not produce
        one of the faults."""
        if skipped := re.search("^not possible here: .*", output, re.MULTILINE):
            raise LookupError(skipped[0])
        return self.result.format(*(_figure(pattern, output) for pattern in self.figures))


def _figure(pattern, output):
    found = list(re.finditer(pattern, output, re.MULTILINE))
    if not found:
        raise LookupError(f"the output has nothing like {pattern}")
    total = sum(int(each[1].replace(",", "")) if each.groups() else 1 for each in found)
    return f"{total:,}"
