"""``python slow_disk.py SECONDS PROGRAM…`` runs PROGRAM, and makes the kernel delay each of its
fsyncs by SECONDS.

A child process resumes the delayed calls (``tests/longruns/crash/seccomp.py``), and exits with the
program.
"""

import os
import select
import sys
from threading import Timer

from tests.longruns.crash import seccomp


def main(delay_s: float, command: list[str]) -> None:
    program = seccomp.pidfd_open(os.getpid())
    listener = seccomp.install(("fsync", "fdatasync"))
    if os.fork():
        os.execv(command[0], command)
    while program not in select.select([program, listener], [], [])[0]:
        call = seccomp.receive(listener)
        if call is not None:
            Timer(delay_s, seccomp.allow, (listener, call)).start()


if __name__ == "__main__":
    main(float(sys.argv[1]), sys.argv[2:])
