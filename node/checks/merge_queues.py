"""Finds the merge queues whose candidates CI does not build."""

from node.checks.check import Check, Reports, listed
from node.common.text.printable import printable
from node.common.text.wording import duration
from node.protocol.model.candidate_refs import CANDIDATE_BRANCH_PREFIX


def candidates_built(statuses: Reports) -> list[Check]:
    """Every voter of a repository reports its queues, so each is named only once."""
    waits_s: dict[str, int] = {}
    for state in statuses.values():
        for each in (state["health"] or {}).get("unbuilt_candidates", ()):
            waits_s[printable(f"{each['repo_id']}#{each['number']}")] = each["waiting_s"]
    if not waits_s:
        return []
    detail = (
        f"CI has reported nothing for up to {duration(max(waits_s.values()))} on the candidates "
        f"of {listed(sorted(waits_s))}"
    )
    fix = (
        f"let CI build the branches {CANDIDATE_BRANCH_PREFIX}**, then cancel each automatic merge "
        "and ask for it again; see: gitquorum manual use/merge-queue#let-ci-build-the-candidates"
    )
    return [Check("merge queues", "problem", detail, fix)]
