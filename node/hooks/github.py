"""GitHub's ``push`` and ``ping`` events. They include the fields of features that gitquorum lacks, because strictly typed
receivers require those fields. The counts in those fields are zero, and the URLs in them return 404."""

import hmac
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any
from uuid import UUID

from node.access.hooks import Hook
from node.access.records import RepositoryRecord
from node.access.snapshot import Snapshot
from node.config import Config
from node.hooks.commits import Added, Commit
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName

Json = dict[str, Any]

_REPOSITORY_LINKS = """archive assignees blobs branches collaborators comments commits compare contents contributors deployments
    downloads events forks git_commits git_refs git_tags hooks issue_comment issue_events issues keys labels languages merges
    milestones notifications pulls releases stargazers statuses subscribers subscription tags teams trees"""
_USER_LINKS = "avatar events followers following gists organizations received_events repos starred subscriptions"
_COUNTS = "forks forks_count open_issues open_issues_count size stargazers_count watchers watchers_count"
_FEATURES = "fork has_discussions has_downloads has_issues has_pages has_projects has_wiki"


def headers_of(secret: str, hook: str, kind: str, event: str, body: bytes) -> dict[str, str]:
    """Returns GitHub's headers, signed with the secret's text as the key. An ``event`` keeps its delivery ID when resent."""
    key = secret.encode()
    return {
        "User-Agent": "GitHub-Hookshot/gitquorum",
        "X-GitHub-Event": kind,
        "X-GitHub-Hook-ID": str(number_of(hook)),
        "X-GitHub-Delivery": str(UUID(bytes=hmac.digest(key, f"id {event}".encode(), "sha256")[:16], version=4)),
        "X-Hub-Signature": f"sha1={hmac.digest(key, body, 'sha1').hex()}",
        "X-Hub-Signature-256": f"sha256={hmac.digest(key, body, 'sha256').hex()}",
    }


def push(repository: Json, sender: Json, ref: RefName, old: Oid, new: Oid, added: Added) -> Json:
    url = repository["html_url"]
    before, after = RefUpdate(ref, old, new).spelled
    return {
        "ref": ref,
        "before": before,
        "after": after,
        "created": old == ZERO_OID,
        "deleted": new == ZERO_OID,
        "forced": added.forced,
        "base_ref": None,
        "compare": f"{url}/commit/{max(old, new)}" if ZERO_OID in (old, new) else f"{url}/compare/{old}...{new}",
        "commits": [_commit(url, commit) for commit in added.commits],
        "head_commit": added.head and _commit(url, added.head),
        "repository": repository,
        "pusher": {"name": sender["login"], "email": None},
        "sender": sender,
    }


def ping(config: Config, hook_id: str, hook: Hook) -> Json:
    number, made = number_of(hook_id), _time(hook.since // 1000)
    shown = {
        "type": "Repository",
        "id": number,
        "name": "web",
        "active": True,
        "events": ["push"],
        "config": {"content_type": "json", "insecure_ssl": "0", "url": hook.target},
        "created_at": made,
        "updated_at": made,
    }
    return {"zen": "This is a test event from gitquorum.", "hook_id": number, "hook": shown, "sender": user(config, hook.by)}


def repository(config: Config, key: str, name: str, head: RefName, settings: RepositoryRecord, pushed_at_s: int) -> Json:
    url, api = f"{config.client_url}/{name}", f"{config.client_url}/api/v3/repos/{name}"
    owner, _, short = name.partition("/")
    return {
        "id": number_of(key),
        "node_id": f"R_{number_of(key)}",
        "name": short,
        "full_name": name,
        "owner": user(config, owner),
        "private": not settings.public,
        "visibility": "public" if settings.public else "private",
        "archived": settings.archived,
        "description": settings.about or None,
        "ssh_url": f"{config.ssh_url or config.client_url}/{name}.git",
        "created_at": 0,
        "updated_at": _time(pushed_at_s),
        "pushed_at": pushed_at_s,
        "topics": [],
        **dict.fromkeys(("default_branch", "master_branch"), head.removeprefix("refs/heads/")),
        **dict.fromkeys(("url", "html_url", "svn_url"), url),
        **dict.fromkeys(("clone_url", "git_url"), f"{url}.git"),
        **dict.fromkeys(("homepage", "language", "license", "mirror_url")),
        **dict.fromkeys(_COUNTS.split(), 0),
        **dict.fromkeys(_FEATURES.split(), False),
        **{f"{link}_url": f"{api}/{link.replace('_', '/')}" for link in _REPOSITORY_LINKS.split()},
    }


def user(config: Config, login: str) -> Json:
    api = f"{config.client_url}/api/v3/users/{login}"
    return {
        "login": login,
        "name": login,
        "id": number_of(login),
        "node_id": f"U_{number_of(login)}",
        "type": "User",
        "site_admin": False,
        "gravatar_id": "",
        "url": api,
        "html_url": f"{config.client_url}/{login}",
        **{f"{link}_url": f"{api}/{link}" for link in _USER_LINKS.split()},
    }


def organization(config: Config, login: str) -> Json:
    """The node ID contains the name, because a name can own repositories without having a record."""
    return user(config, login) | {"type": "Organization", "node_id": f"O_{login.lower()}"}


def owner(config: Config, login: str, access: Snapshot) -> Json:
    """Every owner that is not an account is an organization. If told that the owner is a user, gh uses the caller's account."""
    return user(config, login) if access.user(login.lower()) else organization(config, login)


def number_of(name: str) -> int:
    """Derives a GitHub-style numeric ID that is small enough for JavaScript to represent exactly."""
    return int.from_bytes(sha256(name.lower().encode()).digest()[:6])


def _commit(url: str, commit: Commit) -> Json:
    letters = {"added": "A", "removed": "D", "modified": "MT"}
    return {
        "id": commit.oid,
        "tree_id": commit.tree,
        "distinct": True,
        "message": commit.message,
        "timestamp": _time(commit.committed_at),
        "url": f"{url}/commit/{commit.oid}",
        "author": {"name": commit.author[0], "email": commit.author[1]},
        "committer": {"name": commit.committer[0], "email": commit.committer[1]},
        **{word: [path for path, letter in commit.paths.items() if letter in letters[word]] for word in letters},
    }


def _time(at_s: int) -> str:
    return datetime.fromtimestamp(at_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
