"""The headers of GitHub's events, and its ``push`` event. ``node/service/github`` has the parts
that the REST API shows too."""

import hmac
from uuid import UUID

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, number_of
from node.protocol.model.register import Register
from node.service.delivery.commits import Added, PushedCommit
from node.service.github.values import Json, timestamp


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
        "timestamp": timestamp(commit.committed_at),
        "url": f"{url}/commit/{commit.oid}",
        "author": {"name": commit.author[0], "email": commit.author[1]},
        "committer": {"name": commit.committer[0], "email": commit.committer[1]},
        **{
            word: [path for path, letter in commit.paths.items() if letter in letters[word]]
            for word in letters
        },
    }
