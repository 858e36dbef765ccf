"""Finds mail that is stuck, and nodes that disagree about the settings for mail."""

from node.common.text.printable import printable
from node.common.text.wording import duration
from node.service.checks.check import Check, Reports, by_answer

LATE_S = 900.0
"""Mail that has waited this long needs a person. Greylisting ends sooner."""
SLOW_S = 60.0

CHECK = "mail"


def mail_flows(statuses: Reports) -> list[Check]:
    settings = by_answer(statuses, "mail_settings")
    found = _disagreement(settings) + _stuck(statuses)
    details = (f"no mail is late; the server is {each}" for each in settings if each)
    return found or [Check(CHECK, "ok", detail) for detail in details]


def _disagreement(settings: dict[str, str]) -> list[Check]:
    if len(settings) < 2:
        return []
    differing = "; ".join(f"{nodes}: {each or 'no mail'}" for each, nodes in settings.items())
    fix = "set the same smtp_url and mail_from on every node, and restart the nodes"
    return [Check(CHECK, "problem", f"the settings differ: {differing}", fix)]


def _stuck(statuses: Reports) -> list[Check]:
    """All voters of a repository know of its mail, so the oldest report stands for them."""
    healths = [state["health"] for state in statuses.values() if state["health"]]
    waited_s = max((each.get("mail_waited_s", 0.0) for each in healths), default=0.0)
    problem = next(filter(None, (each.get("mail_problem") for each in healths)), "")
    if not problem and waited_s < SLOW_S:
        return []
    detail = f"a mail has waited {duration(waited_s)}"
    if problem:
        detail += f": {printable(problem)}"
    fix = (
        "it is retried for 5 days; try a node's settings with: "
        "gitquorum mail test ADDRESS --node NODE, and look for hook=mail in: gitquorum logs; "
        "correct a wrong address with: gitquorum user edit NAME --email ADDRESS"
    )
    return [Check(CHECK, "problem" if waited_s >= LATE_S else "note", detail, fix)]
