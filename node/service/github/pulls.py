"""Pull requests, reviews and comments."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.config import Config
from node.protocol.model.ids import RepoId, number_of
from node.records.access.actors import Actor
from node.records.access.rules import Right, client_of
from node.records.access.state import AccessState
from node.records.access.teams import team_of
from node.records.pulls import people
from node.records.pulls.building import is_held
from node.records.pulls.commits import Moved
from node.records.pulls.records import Comment, Intent, Proposal, Pull, Review, Size
from node.records.pulls.requirements import Judgment, Requirement
from node.records.pulls.review_requests import as_guests_see
from node.service.github import repositories
from node.service.github.teams import as_reviewer
from node.service.github.values import Json, timestamp

_MERGEABLE_STATES = {
    Requirement.CONFLICT: "dirty",
    Requirement.DRAFT: "draft",
    Requirement.BEHIND: "behind",
}
_WITHOUT_RESULT = (Requirement.BRANCH, Requirement.NOTHING_TO_MERGE, Requirement.CONFLICT)
_ISSUE_FIELDS = """
    id node_id number title body state locked draft user author_association labels assignee
    assignees milestone active_lock_reason created_at updated_at closed_at html_url comments_url
    comments imported
"""


@dataclass(frozen=True, slots=True)
class PullShapes:
    """Describes the pull requests of one repository."""

    config: Config
    access: AccessState
    key: RepoId
    repository: Json
    for_guest: bool = False

    @property
    def api_url(self) -> str:
        return f"{self.config.client_url}/api/v3/repos/{self.repository['full_name']}"

    @property
    def web_url(self) -> str:
        return f"{self.config.client_url}/{self.repository['full_name']}"

    def summary(self, pull: Pull) -> Json:
        """Describes a pull request as lists do."""
        url = f"{self.api_url}/pulls/{pull.number}"
        html_url = self.page(pull)
        issue_url = f"{self.api_url}/issues/{pull.number}"
        links = {
            "self": url,
            "html": html_url,
            "issue": issue_url,
            "comments": f"{issue_url}/comments",
            "review_comments": f"{url}/comments",
            "review_comment": f"{self.api_url}/pulls/comments{{/number}}",
            "commits": f"{url}/commits",
            "statuses": f"{self.api_url}/statuses/{pull.head_oid}",
        }
        compared = f"{self.api_url}/compare/{pull.base_oid}...{pull.head_oid}"
        identifier = number_of(f"{self.key}#{pull.number}")
        requested = self.requested(pull)
        return {
            "url": url,
            "id": identifier,
            "node_id": f"PR_{number_of(self.key)}_{pull.number}",
            "number": pull.number,
            **{f"{name}_url": link for name, link in links.items() if name != "self"},
            "diff_url": f"{compared}.diff",
            "patch_url": f"{compared}.patch",
            "state": "open" if pull.is_open else "closed",
            "locked": False,
            "title": pull.title,
            "body": pull.body,
            "draft": pull.draft,
            **self._by(pull.author, is_imported=pull.imported is not None),
            "created_at": _time(pull.created_ms),
            "updated_at": _time(pull.updated_ms),
            "closed_at": None if pull.is_open else _time(pull.closed_ms),
            "merged_at": _time(pull.closed_ms) if pull.state == "merged" else None,
            "merge_commit_sha": pull.landed,
            "requested_teams": requested["teams"],
            "requested_reviewers": requested["users"],
            **{name: [] for name in ("labels", "assignees")},
            **dict.fromkeys(("milestone", "assignee", "active_lock_reason")),
            "auto_merge": self._auto_merge(pull.intent) if pull.intent else None,
            "head": self._head(pull),
            "proposal": pull.proposal and self._proposal(pull, pull.proposal),
            "base": _branch(self.repository, pull.base, pull.base_oid),
            "_links": {name: {"href": link} for name, link in links.items()},
        }

    def _head(self, pull: Pull) -> Json:
        """A proposal comes from a fork, by each field that CI servers compare. No repository can
        have the fork's name. Its addresses are this repository's, from which ``ref`` is fetched."""
        if pull.proposal is None:
            return _branch(self.repository, str(pull.head), pull.head_oid)
        author = self.user(pull.author)
        name = f"{self.repository['name']}+proposals"
        identifier = number_of(f"{self.key}+{pull.number}")
        fork = self.repository | {
            "id": identifier,
            "node_id": f"R_{identifier}",
            "name": name,
            "full_name": f"{author['login']}/{name}",
            "owner": author,
            "fork": True,
        }
        label = f"{author['login']}:{pull.proposal.topic}"
        return _branch(fork, pull.head_ref, pull.head_oid) | {"label": label}

    def _proposal(self, pull: Pull, proposal: Proposal) -> Json:
        """GitHub lacks this field."""
        return {
            "topic": proposal.topic,
            "writers_may_push": proposal.writers_may_push,
            "awaits_release": pull.is_open and is_held(pull),
            "released_sha": proposal.released,
            "released_by": self.user(proposal.released_by) if proposal.released else None,
        }

    def _auto_merge(self, intent: Intent) -> Json:
        """GitHub lacks the last two fields."""
        return {
            "enabled_by": self.user(intent.giver),
            "merge_method": intent.method,
            "commit_title": intent.title,
            "commit_message": intent.message,
            "enabled_at": _time(intent.asked_ms),
            "queued": intent.is_queued,
        }

    def full(self, pull: Pull, size: Size, judgment: Judgment | None = None) -> Json:
        """Without a judgment, ``mergeable`` is null, as on GitHub while it is being computed."""
        kinds = [each.kind for each in pull.comments]
        merger = pull.merged_by or None
        return self.summary(pull) | {
            "merged": pull.state == "merged",
            "merged_by": merger and self.user(client_of(merger) or merger),
            **_mergeability(judgment),
            "comments": kinds.count("conversation"),
            "review_comments": kinds.count("line"),
            "maintainer_can_modify": bool(pull.proposal and pull.proposal.writers_may_push),
            "commits": size.commits,
            "additions": size.additions,
            "deletions": size.deletions,
            "changed_files": size.changed_files,
        }

    def requested(self, pull: Pull) -> Json:
        """Describes who is asked for a review."""
        if self.for_guest:
            pull = as_guests_see(self.access, pull)
        users = [self.user(each) for each in pull.reviewers]
        return {"users": users, "teams": self.teams(pull.reviewer_groups)}

    def teams(self, groups: Sequence[str]) -> list[Json]:
        """A group that was removed is left out."""
        owner = self.repository["full_name"].partition("/")[0].lower()
        teams = (team_of(self.access, self.access.present_owner(each), owner) for each in groups)
        return [as_reviewer(self.config, team) for team in teams if team]

    def issue(self, pull: Pull) -> Json:
        """On GitHub, a pull request's conversation belongs to an issue with the same number."""
        full = self.full(pull, pull.size)
        url = full["issue_url"]
        links = ("url", "html_url", "diff_url", "patch_url", "merged_at")
        return {name: full[name] for name in _ISSUE_FIELDS.split()} | {
            "url": url,
            "repository_url": self.api_url,
            "labels_url": f"{url}/labels{{/name}}",
            "events_url": f"{url}/events",
            "pull_request": {name: full[name] for name in links},
        }

    def review(self, pull: Pull, shown: Review, body: str) -> Json:
        html_url = f"{self.page(pull)}#pullrequestreview-{shown.id}"
        pull_url = f"{self.api_url}/pulls/{pull.number}"
        return {
            "id": shown.id,
            "node_id": f"PRR_{number_of(self.key)}_{shown.id}",
            **self._by(shown.author, is_imported=shown.is_imported),
            "body": body,
            **_states(pull, shown),
            "commit_id": shown.head,
            "submitted_at": _time(shown.at_ms),
            "html_url": html_url,
            "pull_request_url": pull_url,
            "_links": {"html": {"href": html_url}, "pull_request": {"href": pull_url}},
        }

    def conversation_comment(self, pull: Pull, comment: Comment) -> Json:
        return self._comment(comment, "IC") | {
            "url": f"{self.api_url}/issues/comments/{comment.id}",
            "html_url": f"{self.page(pull)}#issuecomment-{comment.id}",
            "issue_url": f"{self.api_url}/issues/{pull.number}",
        }

    def line_comment(self, pull: Pull, comment: Comment, moved: Moved | None) -> Json:
        """An outdated comment has no ``line``, and keeps the commit that it was written on."""
        anchor = comment.anchor
        assert anchor is not None, "the caller has checked the kind"
        links = {
            "self": f"{self.api_url}/pulls/comments/{comment.id}",
            "html": f"{self.page(pull)}#discussion_r{comment.id}",
            "pull_request": f"{self.api_url}/pulls/{pull.number}",
        }
        shown = self._comment(comment, "PRRC") | {
            "url": links["self"],
            "html_url": links["html"],
            "pull_request_url": links["pull_request"],
            "pull_request_review_id": comment.review,
            "path": anchor.path,
            "diff_hunk": anchor.hunk,
            "subject_type": "file" if anchor.is_whole_file else "line",
            "side": anchor.side,
            "start_side": anchor.side if anchor.start_line else None,
            "commit_id": pull.head_oid if moved else anchor.head,
            "line": moved and moved.line,
            "start_line": moved and moved.start_line,
            "position": moved and moved.position,
            "original_commit_id": anchor.head,
            "original_line": anchor.line,
            "original_start_line": anchor.start_line,
            "original_position": anchor.position or 0,
            "_links": {name: {"href": link} for name, link in links.items()},
        }
        if comment.reply_to:
            shown["in_reply_to_id"] = comment.reply_to
        if anchor.is_whole_file:
            # GitHub names the first line, and tools take a comment without one for outdated.
            shown |= dict.fromkeys(("original_line", "original_position"), 1)
            shown |= dict.fromkeys(("line", "position"), 1 if moved else None)
        return shown

    def _comment(self, comment: Comment, prefix: str) -> Json:
        return {
            "id": comment.id,
            "node_id": f"{prefix}_{number_of(self.key)}_{comment.id}",
            **self._by(comment.author, is_imported=comment.is_imported),
            "body": comment.body,
            "created_at": _time(comment.created_ms),
            "updated_at": _time(comment.updated_ms),
        }

    def user(self, login: str) -> Json:
        return repositories.user(self.config, people.present(self.access, login))

    def _by(self, login: str, *, is_imported: bool) -> Json:
        """``author_association`` tells only who may write, so that bots know whom to obey.
        They must not obey an imported text, whose author is only the importer's word."""
        is_account = not (is_imported or Actor.parse(login).label)
        right = people.right_now(self.access, login, self.key) if is_account else Right.NONE
        association = "COLLABORATOR" if right >= Right.WRITE else "NONE"
        return {
            "user": self.user(login),
            "author_association": association,
            "imported": is_imported,
        }

    def page(self, pull: Pull) -> str:
        return f"{self.web_url}/pull/{pull.number}"


def _states(pull: Pull, review: Review) -> Json:
    """A program that counts verdicts must not count an imported one for a merge here."""
    state = "DISMISSED" if review.dismissal or review.was_dismissed else review.verdict.upper()
    if not review.is_imported:
        return {"state": state}
    is_void = review.verdict != "commented" and bool(pull.is_open or pull.evidence)
    return {"state": "DISMISSED" if is_void else state, "imported_state": state}


def _mergeability(judgment: Judgment | None) -> Json:
    if judgment is None:
        return {"mergeable": None, "mergeable_state": "unknown"}
    unmet = judgment.unmet
    state = "clean" if judgment.is_passing else "unstable"
    return {
        "mergeable": not any(each.requirement in _WITHOUT_RESULT for each in unmet),
        "mergeable_state": _MERGEABLE_STATES.get(unmet[0].requirement, "blocked")
        if unmet
        else state,
        "unmet_requirements": [
            {"kind": each.requirement.value, "message": f"{each.reason}."} for each in unmet
        ],
    }


def _branch(repository: Json, name: str, oid: str) -> Json:
    owner = repository["owner"]
    return {
        "label": f"{owner['login']}:{name}",
        "ref": name,
        "sha": oid,
        "user": owner,
        "repo": repository,
    }


def _time(at_ms: int) -> str:
    return timestamp(at_ms // 1000)
