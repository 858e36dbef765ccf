"""``python -m tests.longruns.accidents --seeds N --from K [--real] [--without FIX]``"""

import argparse
import gc
import signal
import sys
import time
from collections import Counter

from tests.longruns.accidents.fixes import FIXES
from tests.longruns.accidents.seed import run


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.longruns.accidents",
        description="Runs the test of operators' accidents.",
    )
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--from", dest="first", type=int, default=0)
    parser.add_argument("--real", action="store_true", help="Use real processes and real time.")
    parser.add_argument(
        "--trace",
        action="store_true",
        help="Print everything that was done, and the simulated nodes' log.",
    )
    parser.add_argument(
        "--without",
        choices=FIXES,
        help="Remove this fix. The run then succeeds as soon as a seed fails.",
    )
    options = parser.parse_args()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _interrupt)
    if options.without and options.real:
        parser.error("--without works only in the simulation")
    if options.without:
        return _find_failing_seed(
            options.without, range(options.first, options.first + options.seeds)
        )
    counts = Counter()
    failed = []
    began_at = time.monotonic()
    for seed in range(options.first, options.first + options.seeds):
        report = run(seed, real=options.real, verbose=options.trace)
        counts += report.counts
        gc.collect()
        gc.freeze()  # lets later collections skip the objects that are still alive
        if options.trace or (report.violation and options.real):
            _print("\n".join(report.trace))
        if report.violation:
            failed.append(seed)
        steps = ", ".join(name.partition(": ")[2] for name in report.counts if ": " in name)
        _print(f"seed {seed}: " + (f"FAILED: {report.violation}" if report.violation else steps))
    for name, number in sorted(counts.items()):
        _print(f"{number:6,} {name}")
    _print(
        f"{options.seeds} seeds in {time.monotonic() - began_at:.0f} s; failed: {failed or 'none'}"
    )
    return bool(failed)


def _find_failing_seed(name, seeds):
    for seed in seeds:
        with FIXES[name].removed():
            violation = run(seed).violation
        if violation and not run(seed).violation:
            _print(f"without {name}, seed {seed} fails: {violation}")
            return False
    _print(f"without {name}, no seed fails")
    return True


def _interrupt(*_):
    """Aborts the seed's run.
    It does not raise ``KeyboardInterrupt`` or ``SystemExit``, because the commands catch both."""
    raise BaseException("terminated")


def _print(text):
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
