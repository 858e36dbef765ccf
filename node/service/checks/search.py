"""Reports search indexes that lack repositories for long."""

from node.common.text.printable import printable
from node.common.text.wording import counted, duration
from node.service.checks.check import Check, Reports, listed

WAITING_S_MAX = 120

_FAILING = (
    "the node tries again by itself, and after each push; gitquorum verify finds a damaged copy. "
    "Until then, searches name these repositories as not covered, unless another node covers them"
)


def indexes_current(statuses: Reports) -> list[Check]:
    checks = []
    for node, state in statuses.items():
        index = (state["health"] or {}).get("search_index")
        if not index:
            continue
        if index["problem"]:
            detail = f"{node.id} cannot update its index: {index['problem']}"
            fix = "remove the cause; the node then continues by itself"
            checks.append(Check("search", "problem", detail, fix))
        elif index["failing"]:
            failing = [f"{each['repo_id']} ({each['reason']})" for each in index["failing"]]
            detail = printable(f"{node.id} cannot index {listed(failing)}")
            checks.append(Check("search", "note", detail, _FAILING))
        elif index["waiting_s"] > WAITING_S_MAX:
            waiting = counted(index["waiting"], "repository", "repositories")
            detail = (
                f"{node.id} has indexed for {duration(index['waiting_s'])}, with {waiting} left"
            )
            checks.append(Check("search", "note", detail, "wait; searches name what they miss"))
    return checks
