"""Turns the results of proofs into a table of the manual."""

import re
from typing import NamedTuple

from node import __version__

_ROW = re.compile(r"^\| (.+?) \| `(.+?)` \| (.+) \| ([\d.]*) \|$", re.MULTILINE)


class Row(NamedTuple):
    result: str
    release: str = ""
    """The release with which the proof has passed."""

    @property
    def is_proven(self):
        return self.release == __version__


def rows_of(proofs, results, page):
    """Returns each proof's row. One that has not run on this machine keeps its row in ``page``,
    unless its claim or its command has changed."""
    shown = {(claim, command): Row(*rest) for claim, command, *rest in _ROW.findall(page)}
    not_run = Row("**Not run**")
    return {
        proof: _row_of(proof, results) or shown.get((proof.claim, proof.command), not_run)
        for proof in proofs
    }


def _row_of(proof, results):
    if not results.run_of(proof):
        return None
    if not results.has_passed(proof):
        return Row("**Failed**")
    try:
        return Row(proof.result_of(results.log(proof).read_text(errors="replace")), __version__)
    except LookupError, FileNotFoundError:
        return Row("**No result**")


def table(proofs, rows):
    lines = ["| Claim | Command | Result | Release |", "|---|---|---|---|"]
    for proof in proofs:
        row = rows[proof]
        lines.append(f"| {proof.claim} | `{proof.command}` | {row.result} | {row.release} |")
    return "".join(f"{line}\n" for line in lines)
