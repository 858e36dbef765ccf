"""The body of a ``merge_group`` event, which says that a candidate was built or was removed.

The history has only the moves of the candidate's branch. What it was built on, and why it was
removed, come from the pull request's present record.
"""

from typing import Literal, NamedTuple, Self

import msgspec

from node.protocol.model.candidate_refs import CandidateName
from node.protocol.model.ids import ZERO_OID, Oid
from node.records.access.hooks.hook_events import MERGE_GROUP
from node.records.access.hooks.hooks import Format
from node.records.pulls.records import Pull, branch_ref
from node.service.delivery import slack
from node.service.delivery.commits import PushedCommit
from node.service.delivery.request_events import Pushed, RequestEvent
from node.service.github.pull_events import with_usual_repository
from node.service.github.pulls import PullShapes
from node.service.github.values import Json, timestamp

Reason = Literal["merged", "dequeued", "invalidated"]


class MergeGroup(NamedTuple):
    name: CandidateName
    commit: Oid
    parent: Oid
    """What the candidate was built on. The record forgets that once the candidate is invalidated.
    If the name lacks it too, the base's tip stands in."""
    reason: Reason | None
    """Why the candidate was removed. It is ``None`` in the event that announces it."""

    @classmethod
    def of(cls, event: RequestEvent, pull: Pull) -> Self | None:
        """Returns ``None`` instead of asking CI to build a candidate that was invalidated since."""
        move = event.cause
        assert isinstance(move, Pushed)
        name = move.candidate
        assert name is not None
        if move.new != ZERO_OID:
            parent, _ = _fate(pull, move.new)
            return cls(name, move.new, parent, None) if parent else None
        parent, reason = _fate(pull, move.old)
        named = pull.base_oid if name.suffix == move.old else name.suffix
        return cls(name, move.old, parent or named, reason)

    @property
    def action(self) -> str:
        return "destroyed" if self.reason else "checks_requested"


def _fate(pull: Pull, commit: Oid) -> tuple[Oid | None, Reason]:
    """Returns a candidate's parent, and the reason that applies if the candidate was removed."""
    if pull.evidence and pull.evidence.commit == commit:
        return pull.base_oid, "merged"
    if pull.intent and pull.intent.candidate and pull.intent.candidate.commit == commit:
        return pull.intent.candidate.parent, "invalidated"
    for departure in pull.departures:
        if departure.candidate and departure.candidate.commit == commit:
            return departure.candidate.parent, "dequeued"
    return None, "invalidated"


def body(
    format_: Format | None,
    identifier: str,
    shapes: PullShapes,
    event: RequestEvent,
    pull: Pull,
    group: MergeGroup,
    commit: PushedCommit | None,
) -> bytes:
    """``commit`` is ``None`` if git could not read the candidate."""
    name = group.name
    repository = shapes.repository["full_name"]
    reason = {"reason": group.reason} if group.reason else {}
    if format_ == "slack":
        what = f"removed ({group.reason})" if group.reason else "built"
        line = f"{repository}: the candidate {group.commit[:7]} of #{name.number} was {what}"
        return slack.message(f"{line} {shapes.page(pull)}")

    if format_ == "github":
        shapes = with_usual_repository(shapes)
        merge_group = {
            "head_sha": group.commit,
            "head_ref": name.ref,
            "base_sha": group.parent,
            "base_ref": branch_ref(name.base),
            "head_commit": commit and _simple_commit(commit),
        }
        payload = {"action": group.action, **reason, MERGE_GROUP: merge_group}
        sender = shapes.user(event.by)
        return msgspec.json.encode(payload | {"repository": shapes.repository, "sender": sender})

    candidate = {"ref": name.ref, "commit": group.commit, "parent": group.parent, **reason}
    data = {
        "repository": repository,
        "id": identifier,
        "version": event.version,
        "pull_request": {"number": name.number, "url": shapes.page(pull), "base": name.base},
        "candidate": candidate,
    }
    return msgspec.json.encode({"type": f"{MERGE_GROUP}.{group.action}", "data": data})


def _simple_commit(commit: PushedCommit) -> Json:
    return {
        "id": commit.oid,
        "tree_id": commit.tree,
        "message": commit.message,
        "timestamp": timestamp(commit.committed_at),
        "author": {"name": commit.author[0], "email": commit.author[1]},
        "committer": {"name": commit.committer[0], "email": commit.committer[1]},
    }
