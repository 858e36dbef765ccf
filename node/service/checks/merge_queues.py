"""Finds the merge queues whose candidates do not get a required status."""

from collections.abc import Mapping

from node.common.answers.nodes import UnbuiltCandidate
from node.common.text.printable import printable
from node.common.text.wording import duration
from node.protocol.model.candidate_refs import CANDIDATE_BRANCH_PREFIX
from node.service.checks.check import Check, Reports, listed

_FIX = (
    f"let CI build the branches {CANDIDATE_BRANCH_PREFIX}**, and require only statuses that it "
    "reports there too; then cancel each automatic merge and ask for it again; "
    "see: gitquorum manual use/merge-queue#let-ci-build-the-candidates"
)


def candidates_built(statuses: Reports) -> list[Check]:
    """Every voter of a repository reports its queues, so each is named only once. A build that is
    still running may report the missing status at its end, and so is only noted."""
    found: dict[str, UnbuiltCandidate] = {}
    for state in statuses.values():
        for each in (state["health"] or {}).get("unbuilt_candidates", ()):
            name = f"{each['repo_id']}#{each['number']}"
            if name not in found or each.get("contexts"):
                found[name] = each
    building = {name: each for name, each in found.items() if each.get("is_building")}
    stalled = {name: each for name, each in found.items() if name not in building}
    checks = []
    if stalled:
        checks.append(Check("merge queues", "problem", _detail(stalled), _FIX))
    if building:
        detail = f"{_detail(building)}, although a build is running"
        checks.append(Check("merge queues", "note", detail, f"if no report follows, {_FIX}"))
    return checks


def _detail(found: Mapping[str, UnbuiltCandidate]) -> str:
    """A node of 0.10.0 names no contexts."""
    lacks = [
        printable(f"{name} has no report of {listed(each.get('contexts') or ['any status'])}")
        for name, each in sorted(found.items())
    ]
    waited = duration(max(each["waiting_s"] for each in found.values()))
    return f"after up to {waited}, the candidate of {listed(lacks)}"
