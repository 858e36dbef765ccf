"""``python -m tests.simulation.replay --seed N`` prints the events of one schedule, and the hash of
this trace.

The hash depends only on the seed and the code, not on the process or PYTHONHASHSEED. ``--hash``
prints only the hash.
"""

import argparse
import hashlib
import sys

from node.protocol.model.ids import NodeId
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.schedule import Schedule


class Trace:
    """Prints and hashes the events of a schedule."""

    def __init__(self, *, verbose: bool) -> None:
        self._verbose = verbose
        self._hash = hashlib.sha256()
        self.lines = 0

    def __call__(self, at: float, node: NodeId, text: str) -> None:
        line = f"{at:9.4f}  {node}  {text}\n"
        self.lines += 1
        self._hash.update(line.encode())
        if self._verbose:
            sys.stdout.write(line)

    @property
    def digest(self) -> str:
        return self._hash.hexdigest()


def replay(seed: int, *, verbose: bool = False) -> tuple[str, Broken | None]:
    """Runs a schedule. Returns the hash of its trace, and the broken invariant if there is one."""
    trace = Trace(verbose=verbose)
    try:
        Schedule(seed, trace).run()
    except Broken as broken:
        return trace.digest, broken
    return trace.digest, None


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.replay", description=__doc__)
    parser.add_argument("--seed", type=int, required=True, nargs="+")
    parser.add_argument("--hash", action="store_true", help="print the trace's hash only")
    options = parser.parse_args()
    code = 0
    for seed in options.seed:
        digest, broken = replay(seed, verbose=not options.hash)
        sys.stdout.write(f"{digest}\n" if options.hash else f"seed {seed}: trace {digest}\n")
        if broken is not None:
            sys.stdout.write(f"BROKEN {broken}\n")
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
