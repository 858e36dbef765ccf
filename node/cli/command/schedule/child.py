"""The process in which a node runs one scheduled backup or verification (``workers/backups.py``).

Its argument is the node's folder. It reads a ``BackupJob`` from one line of standard input, and
writes a ``BackupResult`` to standard output.
"""

import os
import signal
import sys
import threading
from pathlib import Path

import msgspec

from node.cli.command.schedule.job import perform
from node.cli.deploy.local.home import Home
from node.service.backups.runner import BackupJob


def main(node_folder: str) -> None:
    job = msgspec.json.decode(sys.stdin.buffer.readline(), type=BackupJob)
    threading.Thread(target=_end_with_node, daemon=True).start()
    result = perform(job, Home(Path(node_folder)))
    sys.stdout.buffer.write(msgspec.json.encode(result))


def _end_with_node() -> None:
    """The node holds the other end of standard input, and has made this process a group leader."""
    while os.read(sys.stdin.fileno(), 1):
        pass
    os.killpg(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    main(*sys.argv[1:])
