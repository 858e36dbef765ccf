"""Shows GraphQL a commit's statuses, and what a base branch requires. GitHub has no such route."""

from starlette.responses import Response

from api.github.pulls.calls import commit_in
from api.github.request import ApiRequest
from node.records.access.protection.protect import covering
from node.records.pulls.records import branch_ref
from node.service.github.values import Json, timestamp
from node.service.metadata import statuses
from node.service.metadata.summary import Summarizer
from node.service.pulls.checks import ShownCheck, checks_of, must_be_up_to_date, state_of


async def show(req: ApiRequest) -> Response:
    register = req.register
    access = req.service.access
    rules = []
    if req.query("base") and not access.open:
        base = branch_ref(req.query("base"))
        rules = covering(access.state, register.repository, register.head, register.refs, base)

    commit = commit_in(req.query("sha") or None)
    if commit and await req.service.published.withheld(register, req.by, [commit]):
        commit = None
    found = await statuses.of_commits(req.service.metadata, register, [commit] if commit else [])
    summary = Summarizer(access, register.repository)(found[commit] if commit else ())
    checks = checks_of(summary, rules)
    return req.answer(
        {
            "protected": bool(rules),
            "strict": must_be_up_to_date(rules),
            "state": state_of(checks),
            "checks": [_shown(each) for each in checks],
        }
    )


def _shown(check: ShownCheck) -> Json:
    status = check.status
    return {
        "context": check.context,
        "required": check.is_required,
        "state": status.state if status else "expected",
        "description": status.description if status else "No report that counts has arrived",
        "target_url": status.target_url if status else None,
        "created_at": timestamp(status.at_ms // 1000) if status else None,
    }
