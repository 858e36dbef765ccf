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
from itertools import chain
from operator import itemgetter
from typing import IO, Annotated, Any

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.local.link_files import LinkFiles
from node.common.text.printable import printable

LINES = 100
POLL_S = 0.2

Line = dict[str, Any]

_BY_TIME = itemgetter("timestamp")


def show(
    home: Home,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", description="Keep printing new lines until Ctrl-C.")
    ] = False,
    tx: Annotated[
        str,
        typer.Option(
            metavar="ID", description="Only the lines of this transaction, or of this request id."
        ),
    ] = "",
    names: Annotated[
        list[str] | None,
        typer.Option("--node", description="Only this node, such as node-2 or 2. Repeatable."),
    ] = None,
    lines: Annotated[
        int | None,
        typer.Option("--lines", "-n", ge=0, description="Number of lines to show. Default: 100."),
    ] = None,
    as_json: Annotated[
        bool, typer.Option("--json", description="Print one JSON object per line.")
    ] = False,
) -> None:
    """Show the logs of the nodes on this machine, merged by time."""
    about = tx.partition(".")[0]  # drop the suffix, so that retries of the transaction match too
    with ExitStack() as stack:
        logs = [
            stack.enter_context(closing(NodeLog(node, about))) for node in _nodes(home, names or ())
        ]
        count = LINES if lines is None and not about else lines
        last = deque(heapq.merge(*(log.all_lines() for log in logs), key=_BY_TIME), maxlen=count)
        if about and not last and not follow:
            raise CommandError(
                f"no log line mentions {about}. Successful pushes are logged only with log_level "
                '= "debug"; '
                f"try: gitquorum tx show {about}",
                Exit.NOT_FOUND,
            )
        _print(last, as_json)
        while follow:
            time.sleep(POLL_S)
            _print(sorted(chain.from_iterable(log.new() for log in logs), key=_BY_TIME), as_json)


def _nodes(home: Home, names: Sequence[str]) -> Sequence[ClusterNode]:
    cluster = home.load()
    if not home.exists:
        own = (node for node in cluster.nodes if node.folder == home.folder)
        chosen = [node.installation for node in (map(cluster.node, names) if names else own)]
        advice = "; ".join(each.advice(each.logs) for each in chosen)
        raise CommandError(
            f"these nodes log to standard error; to read that, run: {advice}", Exit.USAGE
        )
    others = {"link": LinkFiles.within(home.folder)} if cluster.regions else {}
    return list(dict.fromkeys(others.get(name) or cluster.node(name) for name in names)) or [
        *cluster.nodes,
        *others.values(),
    ]


class NodeLog:
    """Reads the lines in one node's log that contain ``about``. It follows log rotation."""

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
            return self._file is None or not os.path.samestat(
                os.fstat(self._file.fileno()), self._node.log.stat()
            )
        except FileNotFoundError:
            return False

    def _read(self, file: IO[bytes]) -> Iterator[Line]:
        while text := file.readline():
            if not text.endswith(b"\n"):  # the node is still writing this line
                file.seek(-len(text), os.SEEK_CUR)
                return
            if self._about in text and text.strip():
                yield self._parse(text)

    def _parse(self, text: bytes) -> Line:
        """Parses a log line.
        Python's crash output is not JSON, so it gets the timestamp of the previous line."""
        try:
            line = json.loads(text)
        except ValueError:
            line = None
        if not (isinstance(line, dict) and isinstance(line.get("timestamp"), str)):
            line = {
                "timestamp": self._timestamp,
                "level": "error",
                "event": text.decode(errors="replace").rstrip(),
            }
        self._timestamp = line["timestamp"]
        return {**line, "node": self._node.id}


def _print(lines: Iterable[Line], as_json: bool) -> None:
    sys.stdout.writelines(f"{json.dumps(line) if as_json else readable(line)}\n" for line in lines)
    sys.stdout.flush()


def readable(line: Line) -> str:
    """Formats the time (UTC), node, level, event and other fields.
    A traceback follows on separate lines."""
    fields = dict(line)
    at, node, level, event, trace = (
        str(fields.pop(name, "")) for name in ("timestamp", "node", "level", "event", "exception")
    )
    head = f"{at[:23].replace('T', ' '):23} {node} {level:7} {event}"
    first = "  ".join(
        (head, *(f"{name}={_value(value)}" for name, value in fields.items() if value != ""))
    )
    return "\n    ".join(map(printable, (first, *trace.splitlines())))


def _value(value: object) -> str:
    if isinstance(value, str) and " " not in value:
        return value
    return json.dumps(value, ensure_ascii=False)
