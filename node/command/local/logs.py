"""``gitquorum logs``: the logs of this machine's nodes, merged by time, one readable line each.

Logs contain text chosen by clients, so terminal control sequences are never printed.
"""

import heapq
import json
import os
import sys
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from itertools import chain
from operator import itemgetter
from typing import IO, Any

from node.command.local.home import ClusterNode, Home
from node.command.local.link_files import LinkFiles
from node.command.output import CommandError, Exit, Output
from node.common.text.printable import printable

LINES = 100
POLL_S = 0.2

Line = dict[str, Any]

_BY_TIME = itemgetter("timestamp")


@dataclass(frozen=True, slots=True)
class Wanted:
    """The command's options. ``lines`` is the number of last lines to show: by default ``LINES``, or all of a transaction."""

    nodes: Sequence[str] = ()
    transaction: str = ""
    lines: int | None = None
    follow: bool = False


def show(home: Home, wanted: Wanted, output: Output) -> None:
    """Prints the logs; with ``follow``, until Ctrl-C. Raises ``CommandError``."""
    about = wanted.transaction.partition(".")[0]  # also match the transaction's retries
    with ExitStack() as stack:
        logs = [stack.enter_context(closing(NodeLog(node, about))) for node in _nodes(home, wanted.nodes)]
        count = LINES if wanted.lines is None and not about else wanted.lines
        last = deque(heapq.merge(*(log.all_lines() for log in logs), key=_BY_TIME), maxlen=count)
        if about and not last and not wanted.follow:
            raise CommandError(
                f'no log line mentions {about}. A push that succeeds is logged only with log_level = "debug"; '
                f"try: gitquorum tx show {about}",
                Exit.NOT_FOUND,
            )
        _print(last, output)
        while wanted.follow:
            time.sleep(POLL_S)
            _print(sorted(chain.from_iterable(log.new() for log in logs), key=_BY_TIME), output)


def _nodes(home: Home, names: Sequence[str]) -> Sequence[ClusterNode]:
    cluster = home.load()
    if not home.exists:
        raise CommandError(
            "this node logs to standard error: read it with docker compose logs, or journalctl",
            Exit.USAGE,
        )
    others = {"link": LinkFiles.within(home.folder)} if cluster.regions else {}
    return list(dict.fromkeys(others.get(name) or cluster.node(name) for name in names)) or [*cluster.nodes, *others.values()]


class NodeLog:
    """Reads the lines of one node that contain ``about``, also across a rotation."""

    def __init__(self, node: ClusterNode, about: str) -> None:
        self._node = node
        self._about = about.encode(errors="replace")
        self._file: IO[bytes] | None = None
        self._timestamp = ""

    def all_lines(self) -> Iterator[Line]:
        with suppress(FileNotFoundError), open(f"{self._node.log}.1", "rb") as older:
            yield from self._read(older)
        yield from self.new()

    def new(self) -> Iterator[Line]:
        """The lines since the last call."""
        replaced = self._replaced()
        if self._file is not None:
            yield from self._read(self._file)
        if replaced:
            with suppress(FileNotFoundError):
                following = open(self._node.log, "rb")  # noqa: SIM115 - ``close`` closes it
                self.close()
                self._file = following
                yield from self._read(following)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()

    def _replaced(self) -> bool:
        try:
            return self._file is None or not os.path.samestat(os.fstat(self._file.fileno()), self._node.log.stat())
        except FileNotFoundError:
            return False

    def _read(self, file: IO[bytes]) -> Iterator[Line]:
        while text := file.readline():
            if not text.endswith(b"\n"):  # the node is still writing this line
                file.seek(-len(text), os.SEEK_CUR)
                return
            if self._about in text and text.strip() and b'"alias_of": ' not in text:
                yield self._parse(text)

    def _parse(self, text: bytes) -> Line:
        """Parses a log line. Python's crash output is not JSON, so it gets the timestamp of the previous line."""
        try:
            line = json.loads(text)
        except ValueError:
            line = None
        if not (isinstance(line, dict) and isinstance(line.get("timestamp"), str)):
            line = {"timestamp": self._timestamp, "level": "error", "event": text.decode(errors="replace").rstrip()}
        self._timestamp = line["timestamp"]
        return {**line, "node": self._node.id}


def _print(lines: Iterable[Line], output: Output) -> None:
    sys.stdout.writelines(f"{json.dumps(line) if output.as_json else readable(line)}\n" for line in lines)
    sys.stdout.flush()


def readable(line: Line) -> str:
    """Formats the time (UTC), node, level, event and other fields. A traceback follows on separate lines."""
    fields = dict(line)
    at, node, level, event, trace = (str(fields.pop(name, "")) for name in ("timestamp", "node", "level", "event", "exception"))
    head = f"{at[:23].replace('T', ' '):23} {node} {level:7} {event}"
    first = "  ".join((head, *(f"{name}={_value(value)}" for name, value in fields.items() if value != "")))
    return "\n    ".join(map(printable, (first, *trace.splitlines())))


def _value(value: object) -> str:
    return value if isinstance(value, str) and " " not in value else json.dumps(value, ensure_ascii=False)
