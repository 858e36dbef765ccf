"""Tests a console transcript in a Markdown page: runs its commands, and compares their output with
the page.

    ```console
    $ gitquorum kill node-3
    node-3: killed (pid 2144)
    ```

``steps`` reads the ``console`` blocks, ``Shell`` runs all commands in one bash, and ``Comparer``
checks the output. In the page, ``…`` alone on a line matches any lines, and ``…`` inside a line
matches any text. Everything else must match exactly, except for ``VARYING`` values, which may
differ but must be present and of the same kind. A transaction ID that appears twice in the page
must be the same both times. If a command contains such an ID, it is replaced with the ID that was
really printed, as a reader would do.

Two rules apply to every page. A command must exit with 0, unless its expected output contains
``error:`` or ``rejected``, in which case it must fail. And ``…`` never matches a line that contains
``Traceback`` or begins with ``warning:`` or ``error:``, because the page must show anything that
would surprise a reader.

Existing tools do not fit: cram and prysk need ``.t`` files, scrut is not a Python package, clitest
and byexample cannot substitute output into a later command, and the pytest plugins for Markdown run
Python.
"""

import os
import re
import select
import signal
import subprocess
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from secrets import token_hex

GITCONFIG = "[user]\n\tname = Ada\n\temail = ada@example.org\n"

ANYTHING = "…"

TRANSACTION = re.compile(r"\b\d{8}-[0-9a-f]{20}\b")

VARYING: dict[str, str] = {
    "transaction id": TRANSACTION.pattern,
    "date": r"\b\d{4}-\d\d-\d\dT[\d:.]+Z",
    "day": r"\b\d{4}-\d\d-\d\d\b",
    "token": r"\bgqt_[\w-]+",
    "object name": r"\b(?=[a-f]*\d)[0-9a-f]{7,64}\b",
    "process id": r"(?<=pid )\d+",
    "port of the broker": r"(?<=\b127\.0\.0\.1:)(?!300[123]\b)\d+",
    "duration": r"\b\d+(?:\.\d+)?(?= m?s\b)",
    "bar": "█+",
    "temporary folder": r"/tmp/[\w./-]+",
    "answers in time": r"(?<=committed on )3(?=/3 )",
}
"""Named patterns for values that change from run to run.
Real node ports are replaced with 3001-3003 before the comparison."""

_SEEN_INSTEAD = {
    "object name": r"\b[0-9a-f]{7,64}\b",  # one abbreviated ID in a thousand contains no digit
    "temporary folder": r"/[\w./-]+",
    "answers in time": "[23]",  # the quorum is two of three, so a slow node may be missing
}
"""These looser patterns replace their ``VARYING`` counterparts when the actual output is
matched."""

_VARYING = re.compile(
    "|".join(f"(?P<v{number}>{pattern})" for number, pattern in enumerate(VARYING.values()))
)


_FAILS = re.compile("error:|rejected")
_QUIET = r"(?!.*Traceback|\s*(?:warning|error):)"
"""A lookahead that stops ``…`` from matching tracebacks, warnings and errors."""


@dataclass(frozen=True, slots=True)
class Step:
    """A command in a transcript, and its expected output."""

    command: str
    words: tuple[str, ...]
    line: int


def steps(page: str) -> list[Step]:
    """Returns the steps of all ``console`` blocks, in order.
    Each block must begin with a command."""
    found: list[Step] = []
    inside = False
    for number, line in enumerate(page.splitlines(), 1):
        if line.startswith("```"):
            inside = not inside and line == "```console"
        elif inside and line.startswith("$ "):
            found.append(Step(line[2:], (), number))
        elif inside:
            assert found, f"line {number}: a block begins with a command"
            found[-1] = Step(found[-1].command, (*found[-1].words, line), found[-1].line)
    return found


@dataclass(frozen=True, slots=True)
class Ended:
    """The result of a command: its interleaved stdout and stderr, and its exit code."""

    output: str
    code: int


@dataclass
class Comparer:
    """Compares the page with the actual output, and maps the page's transaction IDs to the real
    ones."""

    ports: Mapping[str, str] = field(default_factory=dict)
    """Maps each node port in the page to the node's real port."""
    transactions: dict[str, str] = field(default_factory=dict)
    """Maps each transaction ID in the page to the ID that was really printed."""

    def command(self, step: Step) -> str:
        """Returns the step's command with the real transaction IDs and ports."""
        typed = TRANSACTION.sub(
            lambda found: self.transactions.get(found[0], found[0]), step.command
        )
        return self.with_ports(typed)

    def with_ports(self, command: str) -> str:
        return _replaced(command, self.ports)

    def check(self, step: Step, ended: Ended) -> None:
        """Raises ``AssertionError`` if the output does not match.
        The error shows the command and both outputs."""
        seen = _lines(_replaced(ended.output, {real: page for page, real in self.ports.items()}))
        words = _lines("\n".join(step.words))
        pattern, names = self._pattern(words)
        found = re.fullmatch(pattern, "".join(f"{line}\n" for line in seen))
        told = (
            f"line {step.line} of the page\n$ {step.command}\n--- the page says:\n{_block(words)}\n"
            f"--- seen:\n{_block(seen)}\n"
        )
        assert found, told
        fails = any(_FAILS.search(line) for line in words)
        assert (ended.code != 0) == fails, (
            f"{told}--- exit code {ended.code}, and the page says that it {_exits(fails)}\n"
        )
        self.transactions.update({name: found[group] for name, group in names.items()})

    def _pattern(self, words: list[str]) -> tuple[str, dict[str, str]]:
        """Compiles the expected lines into a regex string.
        Also returns a map from transaction IDs to capture group names."""
        parts: list[str] = []
        names: dict[str, str] = {}
        for line in words:
            parts.append(
                rf"(?:{_QUIET}.*\n)*?" if line == ANYTHING else self._line(line, names) + r"\n"
            )
        return "".join(parts), names

    def _line(self, line: str, names: dict[str, str]) -> str:
        parts: list[str] = []
        at = 0
        if line.lstrip().startswith(ANYTHING):
            parts.append(_QUIET)
        elif ANYTHING in line and "Traceback" not in line:
            parts.append("(?!.*Traceback)")
        for found in _VARYING.finditer(line):
            parts += [_literal(line[at : found.start()]), self._varying(found, names)]
            at = found.end()
        return "".join([*parts, _literal(line[at:])])

    def _varying(self, found: re.Match[str], names: dict[str, str]) -> str:
        kind, pattern = list(VARYING.items())[int(str(found.lastgroup)[1:])]
        if kind != "transaction id":
            return _SEEN_INSTEAD.get(kind, pattern)
        if found[0] in self.transactions:
            return re.escape(self.transactions[found[0]])
        if found[0] in names:
            return f"(?P={names[found[0]]})"
        names[found[0]] = f"t{len(names)}"
        return f"(?P<{names[found[0]]}>{pattern})"


def _exits(fails: bool) -> str:
    return "fails" if fails else "does not fail"


def _literal(text: str) -> str:
    """Escapes the text except for ``…``.
    Gaps between table columns match any width, because widths depend on the values."""
    parts = [re.escape(part) for part in text.split(ANYTHING)]
    return re.sub(r"(?:\\ ){2,}", " {2,}", ".*?".join(parts))


def _lines(text: str) -> list[str]:
    """Splits text into lines, without trailing spaces or trailing empty lines."""
    return [line.rstrip() for line in text.rstrip().splitlines()]


def _block(lines: list[str]) -> str:
    return "\n".join(lines) or "(nothing)"


def _replaced(text: str, by: Mapping[str, str]) -> str:
    return re.sub(r"\b\d{4,5}\b", lambda found: by.get(found[0], found[0]), text)


class Shell:
    """Runs all commands in one bash, so that ``cd`` and ``export`` persist.
    There is no terminal and no input."""

    def __init__(self, cwd: Path, env: Mapping[str, str]) -> None:
        self._bash = subprocess.Popen(
            ["bash", "--norc", "--noprofile"],
            cwd=cwd,
            env=dict(env),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def run(self, command: str, timeout_s: float) -> Ended:
        """Runs a command to completion.

        Raises:
            AssertionError: the shell exited, or the command did not finish within ``timeout_s``.
        """
        assert self._bash.stdin is not None
        mark = f"--- {token_hex(8)}"
        self._bash.stdin.write(
            f"{{ {command}\n}} </dev/null\nprintf '%s %d\\n' '{mark}' $?\n".encode()
        )
        self._bash.stdin.flush()
        return self._read_until(
            re.compile(rb"%s (\d+)\n\Z" % mark.encode()), command, time.monotonic() + timeout_s
        )

    def _read_until(self, end: re.Pattern[bytes], command: str, give_up_at: float) -> Ended:
        assert self._bash.stdout is not None
        output = b""
        while (found := end.search(output)) is None:
            ready, _, _ = select.select(
                [self._bash.stdout], [], [], max(0.0, give_up_at - time.monotonic())
            )
            assert ready, (
                f"$ {command}\ndid not end in time; until then it printed:\n{output.decode()}"
            )
            read = os.read(self._bash.stdout.fileno(), 65536)
            assert read, f"$ {command}\nended the shell; it printed:\n{output.decode()}"
            output += read
        return Ended(output[: found.start()].decode(), int(found[1]))

    def close(self) -> None:
        """Kills bash and its foreground processes. Detached processes keep running."""
        if self._bash.poll() is None:
            os.killpg(self._bash.pid, signal.SIGKILL)
        self._bash.wait(timeout=10)
        for pipe in (self._bash.stdin, self._bash.stdout):
            if pipe is not None:
                pipe.close()
