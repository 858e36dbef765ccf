"""GitHub's ``push`` and ``ping`` events. Strictly typed receivers require every field, so the
events also have fields for features that gitquorum lacks. In those fields, counts are zero and URLs
report that the feature is unavailable."""

import hmac
import re
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

from node.access.hooks import Hook
from node.access.state import AccessState
from node.config import Config
from node.hooks.commits import Added, PushedCommit
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, number_of
from node.protocol.model.register import Register

Json = dict[str, Any]


def _links(templates: str) -> dict[str, str]:
    return {f"{re.split('[/{]', template)[0]}_url": template for template in templates.split()}


_REPOSITORY_LINKS = {
    **_links(
        "assignees{/user} branches{/branch} collaborators{/collaborator} comments{/number} "
        "commits{/sha} compare/{base}...{head} contents/{+path} contributors deployments "
        "downloads events forks hooks issues{/number} keys{/key_id} labels{/name} languages "
        "merges milestones{/number} notifications{?since,all,participating} pulls{/number} "
        "releases{/id} stargazers statuses/{sha} subscribers subscription tags teams"
    ),
    **{
        f"{name}_url": f"git/{name.removeprefix('git_')}{{/sha}}"
        for name in ("blobs", "trees", "git_commits", "git_refs", "git_tags")
    },
    "archive_url": "{archive_format}{/ref}",
    "issue_comment_url": "issues/comments{/number}",
    "issue_events_url": "issues/events{/number}",
}
"""The URI templates (RFC 6570) below a repository's URL, by field."""
_USER_LINKS = {
    **_links(
        "events{/privacy} followers following{/other_user} gists{/gist_id} received_events repos "
        "starred{/owner}{/repo}"
    ),
    "organizations_url": "orgs",
    "subscriptions_url": "subscriptions",
}
_COUNTS = (
    "forks forks_count open_issues open_issues_count size stargazers_count watchers watchers_count"
)
_FEATURES = "fork has_discussions has_downloads has_issues has_pages has_projects has_wiki"


def headers_of(secret: str, hook: str, kind: str, event: str, body: bytes) -> dict[str, str]:
    """Returns GitHub's webhook headers. The signing key is the secret's text.
    A resent event keeps its delivery ID."""
    key = secret.encode()
    return {
        "User-Agent": "GitHub-Hookshot/gitquorum",
        "X-GitHub-Event": kind,
        "X-GitHub-Hook-ID": str(number_of(hook)),
        "X-GitHub-Delivery": str(
            UUID(bytes=hmac.digest(key, f"id {event}".encode(), "sha256")[:16], version=4)
        ),
        "X-Hub-Signature": f"sha1={hmac.digest(key, body, 'sha1').hex()}",
        "X-Hub-Signature-256": f"sha256={hmac.digest(key, body, 'sha256').hex()}",
    }


def push(
    repository: Json,
    sender: Json,
    ref: RefName,
    old: Oid,
    new: Oid,
    added: Added,
    base: Oid,
    base_ref: RefName | None,
) -> Json:
    """Builds a ``push`` event. ``base`` is the tip of the default branch, or ``ZERO_OID``. For a
    tag, ``base_ref`` names a branch that points to the same commit."""
    url = repository["html_url"]
    before, after = RefUpdate(ref, old, new).spelled
    return {
        "ref": ref,
        "before": before,
        "after": after,
        "created": old == ZERO_OID,
        "deleted": new == ZERO_OID,
        "forced": added.forced,
        "base_ref": base_ref,
        "compare": f"{url}/{_changes_page(old, new, base, added)}",
        "commits": [_commit(url, commit) for commit in added.commits],
        "head_commit": added.head and _commit(url, added.head),
        "repository": repository,
        "pusher": {"name": sender["login"], "email": None},
        "sender": sender,
    }


def branches_by_tip(register: Register) -> dict[str, RefName]:
    """Maps each branch tip to its branch.
    If branches share a tip, prefers the default branch, and then the first by name."""
    names = (ref for ref in register.refs if ref.startswith("refs/heads/"))
    return {
        register.refs[ref].oid: ref
        for ref in sorted(names, key=lambda ref: (ref != register.head, ref), reverse=True)
    }


def described(hook_id: str, hook: Hook) -> Json:
    """Describes a hook without its ``config``, which may contain secrets."""
    dates = dict.fromkeys(("created_at", "updated_at"), _time(hook.since // 1000))
    return {
        "type": "Repository",
        "id": number_of(hook_id),
        "name": "web",
        "active": hook.active,
        "events": events_of(hook),
        **dates,
    }


def events_of(hook: Hook) -> list[str]:
    return ["push", *hook.unused_events]


def ping(config: Config, hook_id: str, hook: Hook) -> Json:
    shown = described(hook_id, hook)
    shown["config"] = {
        "content_type": hook.content_type or "form",
        "insecure_ssl": "0",
        "url": hook.target,
    }
    sender = user(config, hook.by)
    return {
        "zen": "This is a test event from gitquorum.",
        "hook_id": shown["id"],
        "hook": shown,
        "sender": sender,
    }


def repository(
    config: Config, key: str, name: str, head: RefName, access: AccessState, pushed_at_s: int
) -> Json:
    url = f"{config.client_url}/{name}"
    api = f"{config.client_url}/api/v3/repos/{name}"
    login, _, short = name.partition("/")
    settings = access.repository(key)
    return {
        "id": number_of(key),
        "node_id": f"R_{number_of(key)}",
        "name": short,
        "full_name": name,
        "owner": owner(config, login, access),
        "private": not settings.public,
        "visibility": settings.visibility,
        "archived": settings.archived,
        "description": settings.about or None,
        "ssh_url": f"{config.ssh_url or config.client_url}/{name}.git",
        "created_at": 0,
        "updated_at": _time(pushed_at_s),
        "pushed_at": pushed_at_s,
        "topics": list(settings.topics),
        **dict.fromkeys(("default_branch", "master_branch"), head.removeprefix("refs/heads/")),
        **dict.fromkeys(("url", "html_url", "svn_url"), url),
        **dict.fromkeys(("clone_url", "git_url"), f"{url}.git"),
        **dict.fromkeys(("homepage", "language", "license", "mirror_url")),
        **dict.fromkeys(_COUNTS.split(), 0),
        **dict.fromkeys(_FEATURES.split(), False),
        **{field: f"{api}/{template}" for field, template in _REPOSITORY_LINKS.items()},
    }


def user(config: Config, login: str) -> Json:
    """Describes a user.
    For a repository token, such as ``acme/web/ci``, the URLs point to the repository's owner."""
    owner = login.partition("/")[0]
    api = f"{config.client_url}/api/v3/users/{owner}"
    return {
        "login": login,
        "name": login,
        "id": number_of(login),
        "node_id": f"U_{number_of(login)}",
        "type": "User",
        "site_admin": False,
        "gravatar_id": "",
        "url": api,
        "html_url": f"{config.client_url}/{owner}",
        "avatar_url": f"{config.client_url}/favicon.ico",
        **{field: f"{api}/{template}" for field, template in _USER_LINKS.items()},
    }


def organization(config: Config, login: str) -> Json:
    """Describes an organization.
    ``node_id`` encodes the name, because there may be no stored record of the organization."""
    return user(config, login) | {"type": "Organization", "node_id": f"O_{login.lower()}"}


def owner(config: Config, login: str, access: AccessState) -> Json:
    """Describes an owner. Without an account it is an organization: gh uses the caller's account if
    the owner is a user."""
    return user(config, login) if access.user(login.lower()) else organization(config, login)


def _changes_page(old: Oid, new: Oid, base: Oid, added: Added) -> str:
    if new == ZERO_OID:
        return f"commit/{old}"
    if added.head is None:  # the ref may point to a file or a folder
        return f"files/{new}"
    known = base if old == ZERO_OID else old
    return f"commits/{new}" if known == ZERO_OID else f"compare/{known}...{new}"


def _commit(url: str, commit: PushedCommit) -> Json:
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
        **{
            word: [path for path, letter in commit.paths.items() if letter in letters[word]]
            for word in letters
        },
    }


def _time(at_s: int) -> str:
    return datetime.fromtimestamp(at_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
