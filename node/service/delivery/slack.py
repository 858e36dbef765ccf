"""An event as one line of text, for Slack's incoming webhooks."""

from collections.abc import Sequence
from html import escape

import msgspec

from node.common.text.printable import printable
from node.protocol.model.ids import ZERO_OID, Oid
from node.service.delivery.events import Movement
from node.service.github.pull_events import Subject
from node.service.github.pulls import PullShapes

LISTED_MAX = 5

_DONE = {
    "opened": "opened",
    "reopened": "reopened",
    "edited": "edited",
    "synchronize": "pushed to",
    "ready_for_review": "finished the draft of",
    "converted_to_draft": "made a draft of",
    "auto_merge_enabled": "asked for an automatic merge of",
    "auto_merge_disabled": "ended the automatic merge of",
    "enqueued": "queued",
    "dequeued": "dequeued",
    "released": "let CI build",
    "review_requested": "asked {login} to review",
    "review_request_removed": "no longer asks {login} to review",
}
_VERDICTS = {
    "approved": "approved",
    "changes_requested": "requested changes to",
    "commented": "reviewed",
}


def message(text: str) -> bytes:
    """Returns the body, escaped and without markup, so that a branch named ``<!channel>`` notifies
    nobody. Characters that would reorder the text or control a terminal are escaped too."""
    return msgspec.json.encode(
        {"text": escape(printable(text), quote=False), "mrkdwn": False, "unfurl_links": False}
    )


def line(moved: Movement, name: str, node_url: str) -> str:
    who = _listed(sorted(moved.by), len(moved.by)) or "somebody"
    if not moved.exists:
        return f"{name}: {who} deleted the repository"
    what = _listed(
        [_update(ref, *moved.refs[ref]) for ref in sorted(moved.refs)[:LISTED_MAX]], len(moved.refs)
    )
    if moved.previous:
        if moved.previous == name:
            named = "undeleted the repository"
        else:
            named = f"renamed it from {moved.previous}"
        what = f"{named}, {what}" if what else named
    if moved.changes_left_out:
        what = f"made {moved.end - moved.start:,} changes"
    return f"{name}: {who} {what or 'created the repository again'} {node_url}/{name}/pushes"


def request_line(shapes: PullShapes, subject: Subject) -> str:
    """Of users' texts, it has only the request's title."""
    pull = subject.pull
    name = shapes.repository["full_name"]
    what = f'{_done(subject)} #{pull.number} "{pull.title}"'
    return f"{name}: {subject.by} {what} {shapes.page(pull)}"


def _done(subject: Subject) -> str:
    act = subject.act
    if subject.review and act.action == "submitted":
        return _VERDICTS[subject.review.verdict]
    if subject.review:
        return f"{act.action} {subject.review.author}'s review of"
    if act.event != "pull_request":
        return "commented on" if act.action == "created" else f"{act.action} a comment on"
    if act.action == "closed":
        return subject.pull.state
    return _DONE[act.action].format(login=act.login)


def _update(ref: str, old: Oid, new: Oid) -> str:
    if ref.startswith("refs/tags/"):
        short = f"tag {ref.removeprefix('refs/tags/')}"
    else:
        short = ref.removeprefix("refs/heads/")
    if new == ZERO_OID:
        return f"deleted {short}"
    if old == ZERO_OID:
        return f"created {short} ({new[:7]})"
    return f"pushed {short} ({old[:7]}..{new[:7]})"


def _listed(items: Sequence[str], count: int) -> str:
    more = f" and {count - LISTED_MAX:,} more" if count > LISTED_MAX else ""
    return ", ".join(items[:LISTED_MAX]) + more
