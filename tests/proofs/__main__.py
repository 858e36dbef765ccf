"""Runs every proof that has not passed yet. Once all have run, writes the tables of
docs/internals/verification.md.

The output of each proof is kept in .proofs/VERSION, so a second call resumes an interrupted one,
and repeats the failures. After a fix, name the proofs that it can affect. Exit code 0: every proof
has passed.
"""

import argparse
import os
import shutil
import signal
import sys
import time

from node import __version__
from tests import ROOT
from tests.compatibility import checkout
from tests.proofs.claims import OLD_RELEASES, PROOFS, TABLES
from tests.proofs.page import table
from tests.proofs.runs import Results, run_all
from tools.generated import filled

PAGE = ROOT / "docs/internals/verification.md"


def main():
    options = _options()
    results = Results(ROOT / ".proofs" / __version__)
    if options.list:
        for proof in PROOFS.values():
            if results.has_passed(proof):
                state = "passed"
            elif results.run_of(proof):
                state = "FAILED"
            else:
                state = "not run"
            sys.stdout.write(f"{proof.name:15} {state:8} {proof.minutes:4g} min  {proof.claim}\n")
        return 0
    for proof in PROOFS.values() if options.restart else ():
        results.forget(proof)
    due = [PROOFS[name] for name in options.names] or [
        each for each in PROOFS.values() if not results.has_passed(each)
    ]
    for folder, commit in OLD_RELEASES.items():
        if any(folder in proof.command for proof in due):
            shutil.rmtree(ROOT / folder, ignore_errors=True)
            checkout.extract(commit, ROOT / folder)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        run_all(due, results, options.cores, _say)
    except KeyboardInterrupt:
        _say("interrupted; to resume, run: make proofs")
    absent = [name for name, proof in PROOFS.items() if not results.run_of(proof)]
    if absent:
        _say(f"{PAGE.name} is unchanged, because these proofs have not run: {' '.join(absent)}")
        return 1
    changed_at = max(
        path.stat().st_mtime
        for package in checkout.PACKAGES
        for path in (ROOT / package).rglob("*.py")
    )
    older = [name for name, proof in PROOFS.items() if results.began_at(proof) < changed_at]
    if older:
        _say(
            "the source has changed since these proofs began; repeat those that it can affect: "
            f"{' '.join(older)}"
        )
    unproven = []
    PAGE.write_text(
        filled(PAGE, {name: table(proofs, results, unproven) for name, proofs in TABLES.items()})
    )
    _say(
        "\n".join(
            [
                (
                    f"wrote {PAGE.relative_to(ROOT)}: "
                    f"{len(PROOFS) - len(unproven)} of {len(PROOFS)} proofs pass"
                ),
                *unproven,
            ]
        )
    )
    return int(bool(unproven))


def _options():
    parser = argparse.ArgumentParser(
        "make proofs ARGS=", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="run only these proofs, even if they have passed"
    )
    parser.add_argument(
        "--list", action="store_true", help="show the proofs and their states, and run nothing"
    )
    parser.add_argument("--restart", action="store_true", help="forget all earlier results")
    parser.add_argument(
        "--cores",
        type=float,
        default=os.cpu_count(),
        help="how many cores to keep busy (%(default)s)",
    )
    options = parser.parse_args()
    unknown = [name for name in options.names if name not in PROOFS]
    if unknown:
        parser.error(f"there is no proof named {unknown[0]}; --list shows the names")
    options.names = list(dict.fromkeys(options.names))
    return options


def _say(line):
    sys.stderr.write(f"{time.strftime('%H:%M')} {line}\n")


if __name__ == "__main__":
    sys.exit(main())
