"""The process that writes the index. It answers one request at a time, and exits after an error or
with the node. It imports little, because it starts again after each long pause."""

import os
import resource
import sqlite3
import sys
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from node.service.search.index import Progress, Update
from node.service.workers.index.database import is_damage
from node.service.workers.index.writing import Writer
from node.service.workers.jobs import HEAD_BYTES, MEMORY_BYTES

NICE = 10


class Open(msgspec.Struct, tag=True):
    pass


class ListRepositories(msgspec.Struct, tag=True):
    pass


class Compact(msgspec.Struct, tag=True):
    pass


class Close(msgspec.Struct, tag=True):
    """Gets no answer."""


class Failure(msgspec.Struct):
    reason: str
    is_damage: bool


class Answer(msgspec.Struct):
    progress: Progress = msgspec.field(default_factory=Progress)
    failure: Failure | None = None


Request = Open | ListRepositories | Compact | Update


def framed(message: Request | Close | Answer) -> bytes:
    encoded = msgspec.msgpack.encode(message)
    return len(encoded).to_bytes(HEAD_BYTES) + encoded


def main(folder: Path) -> None:
    os.nice(NICE)
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, hard))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(
        OSError
    ):  # if memory runs out, the kernel kills this process rather than the node
        Path("/proc/self/oom_score_adj").write_text("1000")

    try:
        with closing(Writer(folder)) as writer:
            while not isinstance(request := _receive(), Close):
                _send(Answer(_answer(writer, request)))
    except Exception as error:
        if not (is_damage(error) or isinstance(error, sqlite3.Error | OSError | MemoryError)):
            raise
        _send(Answer(failure=Failure(str(error) or "out of memory", is_damage(error))))


def _answer(writer: Writer, request: Request) -> Progress:
    match request:
        case Open():
            return writer.progress()
        case ListRepositories():
            return writer.repositories()
        case Compact():
            return writer.compact()
        case Update():
            return writer.update(request)


def _receive() -> Request | Close:
    """If the node has died, the files stay as they are, because others may be copying them."""
    frame = sys.stdin.buffer.read(int.from_bytes(sys.stdin.buffer.read(HEAD_BYTES)))
    if not frame:
        os._exit(0)
    request: Request | Close = msgspec.msgpack.decode(frame, type=Request | Close)
    return request


def _send(answer: Answer) -> None:
    try:
        sys.stdout.buffer.write(framed(answer))
        sys.stdout.buffer.flush()
    except BrokenPipeError:  # the node has died
        os._exit(0)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
