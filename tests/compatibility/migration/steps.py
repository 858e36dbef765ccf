"""Interrupts the migration at each system call that changes the disk, and checks that the node can
start afterwards.

Usage: python -m tests.compatibility.migration.steps [N]. If N is given, only every N-th page write
is interrupted.
"""

import asyncio
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

import structlog

from node.common.ports.errors import StorageError
from node.migrations.first_journal import COPY_NAME
from tests.compatibility.migration.sample import (
    JOURNAL,
    VOTERS,
    open_journal,
    preserved,
    select,
    unpack,
)
from tests.longruns.crash import watch


def interrupted(data, fault):
    def start(tell, made_room):
        tell("phase", name="watched")
        try:
            open_journal(data)
        except StorageError as error:
            tell("refused", reason=str(error))

    return watch.run(start, data, fault)


async def values_after_start(data):
    journal = open_journal(data)
    try:
        names = select(data / JOURNAL, "SELECT repository FROM registers")
        return {name: (await journal.load(name, VOTERS)).register.value for (name,) in names}
    finally:
        await journal.close()


def main(folder, every):
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    before = preserved(unpack(folder / "before") / JOURNAL)
    data = unpack(folder / "run")
    points = interrupted(data, None).points
    values = asyncio.run(values_after_start(data))
    faults = [
        watch.Fault(kind, call, number)
        for call, count in points.items()
        for kind in (("kill", "full") if call in watch.NEEDS_ROOM else ("kill",))
        for number in range(1, count + 1, every if call == "pwrite64" else 1)
    ]
    for fault in faults:
        shutil.rmtree(data)
        seen = interrupted(unpack(data.parent), fault)
        assert seen.fired, fault
        assert seen.code == (-9 if fault.kind == "kill" else 0), (fault, seen.told)
        assert asyncio.run(values_after_start(data)) == values, fault
        assert preserved(data / JOURNAL) == preserved(data / ".journal" / COPY_NAME) == before, (
            fault
        )
    print(f"nothing lost: {dict(Counter(fault.kind for fault in faults))}")  # noqa: T201


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary), int(sys.argv[1]) if sys.argv[1:] else 1)
