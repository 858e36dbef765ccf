"""Runs every proof that has not passed with this release, and writes the tables of
docs/internals/verification.md.

A second call resumes an interrupted one, also on another machine, and repeats the failures. The
output of each proof is kept in .proofs/VERSION. After a fix, name the proofs that it can affect.
Exit code 0: every proof has passed.
"""

import argparse
import os
import signal
import sys
import time

from node import __version__
from tests import ROOT
from tests.compatibility import checkout
from tests.proofs.claims import PROOFS, TABLES
from tests.proofs.page import rows_of, table
from tests.proofs.runs import Results, run_all
from tools.generate.pages import filled

PAGE = ROOT / "docs/internals/verification.md"


def main():
    options = _options()
    results = Results(ROOT / ".proofs" / __version__)
    rows = rows_of(PROOFS.values(), results, PAGE.read_text())
    if options.list:
        for proof, row in rows.items():
            state = row.release or row.result.strip("*").lower()
            sys.stdout.write(f"{proof.name:15} {state:9} {proof.minutes:4g} min  {proof.claim}\n")
        return 0
    due = [PROOFS[name] for name in options.names] or [
        proof for proof, row in rows.items() if options.restart or not row.is_proven
    ]
    if options.restart:
        for proof in PROOFS.values():
            results.forget(proof)
        _write(results, page="")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        run_all(due, results, options.cores, _say)
    except KeyboardInterrupt:
        _say("interrupted; to resume, run: make proofs")
    _note_changed_source(results)
    unproven = _write(results, PAGE.read_text())
    passed = len(PROOFS) - len(unproven)
    _say(f"wrote {PAGE.relative_to(ROOT)}: {passed} of {len(PROOFS)} proofs pass")
    if unproven:
        _say(f"not proven for {__version__}: {' '.join(unproven)}")
    return int(bool(unproven))


def _write(results, page):
    """Writes the tables, and returns the names of the proofs that are still due."""
    rows = rows_of(PROOFS.values(), results, page)
    PAGE.write_text(filled(PAGE, {name: table(proofs, rows) for name, proofs in TABLES.items()}))
    return [proof.name for proof, row in rows.items() if not row.is_proven]


def _note_changed_source(results):
    changed_at = max(
        path.stat().st_mtime
        for package in checkout.PACKAGES
        for path in (ROOT / package).rglob("*.py")
    )
    finished = filter(results.run_of, PROOFS.values())
    older = [proof.name for proof in finished if results.began_at(proof) < changed_at]
    if older:
        _say(
            "the source has changed since these proofs began; repeat those that it can affect: "
            f"{' '.join(older)}"
        )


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
