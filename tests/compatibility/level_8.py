"""Makes the data of ``reviewed.tar.xz``: pull requests, and what 0.9.0 kept or shared by mistake.

Besides the usual keys, ``expected.json`` has these:

    tokens       A token of each account.
    pulls        The pull requests of ``APP``, by a label that tells what became of each.
    swept_pull   A closed pull request of ``SWEPT``, whose head garbage collection has removed.
    answers      What GitHub's API showed of the pull requests, by path.
    draft        A draft release of ``APP``, and its asset.
    forks        The forks of ``APP``, and the objects that each holds although no ref reaches them.
                 Only the forks of 0.9.0 hold any.
    published    A repository that was made public after a force-push, and what that push removed.
    set_up_by    The token, key and hook of ``APP`` that each of two accounts has made. One of the
                 accounts was disabled afterwards.
"""

import os
from dataclasses import replace

from tests.compatibility import metadata, receiver
from tests.compatibility.fixtures import TIMEOUT_S
from tests.support.cluster.harness import Work, git, run
from tests.support.waiting import wait

APP = "acme/app"
API = f"/api/v3/repos/{APP}"
SWEPT = "acme/swept"
PUBLISHED = "alice/published"
LONG_NAME = f"acme/{'long' * 25}"
AUTHOR = "bob"
REVIEWER = "carol"
METHODS = ("merge", "squash", "rebase")
_NOT_STORED = ("mergeable", "mergeable_state", "rebaseable", "unmet_requirements")
"""The fields of a pull request that a node computes whenever it is asked."""


def fill(cluster):
    _accounts(cluster)
    work = Work.init(cluster.folder / "work")
    work.commit("first")
    for name in (APP, SWEPT, LONG_NAME):
        cluster.write(1, "POST", "/repos", {"repo_id": name})
        work.git("push", cluster.remote(1, name), "main")
    _swept(cluster, work)
    cluster.cli("repo", "protect", APP, "main", "--approvals", "1")
    cluster.expected["pulls"] = {}
    _merged(cluster, work)
    _closed(cluster, work)
    _open(cluster, work)
    _draft_release(cluster)
    _forks(cluster)
    _published(cluster)
    cluster.expected["set_up_by"] = {name: _set_up(cluster, name) for name in ("dave", "erin")}
    cluster.write(1, "PATCH", "/access?settle_later=true", {"erin": {"disabled": True}})
    cluster.expected["set_up_by"]["erin"]["disabled"] = True
    cluster.expected["answers"] = answers(cluster, 1)
    cluster.expected["metadata"] = {APP: None}
    cluster.cli("backup", "make", "backup")


def answers(cluster, node):
    """Returns what the API shows of every pull request, without the computed fields."""
    requests = [(APP, each["number"]) for each in cluster.expected["pulls"].values()]
    requests.append((SWEPT, cluster.expected["swept_pull"]["number"]))
    found = {}
    for name, number in requests:
        path = f"/api/v3/repos/{name}/pulls/{number}"
        pull = cluster.read(node, path)
        for side in ("head", "base"):
            del pull[side]["repo"]
        found[path] = {key: value for key, value in pull.items() if key not in _NOT_STORED}
        conversation = f"/api/v3/repos/{name}/issues/{number}/comments"
        for part in (f"{path}/reviews", f"{path}/comments", conversation):
            found[part] = cluster.read(node, part)
    return metadata.portable(found)


def acting_as(cluster, account):
    return replace(cluster, token=cluster.expected["tokens"][account])


def _accounts(cluster):
    members = {AUTHOR: "write", REVIEWER: "write", "dave": "admin", "erin": "admin"}
    records = {name: {"kind": "user"} for name in members}
    cluster.write(1, "PATCH", "/access", records | {"acme": {"kind": "group", "members": members}})
    tokens = cluster.expected["tokens"] = {}
    for name in members:
        wanted = {"for": name, "name": "work", "may": "all", "days": None}
        tokens[name] = cluster.write(1, "POST", "/tokens", wanted)["token"]


def _merged(cluster, work):
    """Every branch starts at the first commit, so the base has moved before the later merges."""
    merges = {f"merged-by-{method}": method for method in METHODS}
    merges["squashed-and-deleted"] = "squash"
    for label, method in merges.items():
        pull = _propose(cluster, work, label)
        _review(cluster, pull, "APPROVE")
        merge = {"merge_method": method}
        merged = acting_as(cluster, AUTHOR).write(3, "PUT", f"{_path(pull)}/merge", merge)
        pull |= {"state": "merged", "merge_commit": merged["sha"]}
    _delete_branch(cluster, work, cluster.expected["pulls"]["squashed-and-deleted"])


def _closed(cluster, work):
    for label in ("closed", "closed-and-deleted"):
        pull = _propose(cluster, work, label)
        _review(cluster, pull, "COMMENT")
        _close(cluster, pull)
    _delete_branch(cluster, work, cluster.expected["pulls"]["closed-and-deleted"])


def _open(cluster, work):
    author = acting_as(cluster, AUTHOR)
    waiting = _propose(cluster, work, "waiting")
    author.write(1, "POST", f"{_path(waiting)}/requested_reviewers", {"reviewers": [REVIEWER]})
    _propose(cluster, work, "draft", draft=True)
    _review(cluster, _propose(cluster, work, "approved"), "APPROVE")

    vetoed = _propose(cluster, work, "vetoed")
    _review(cluster, vetoed, "REQUEST_CHANGES")
    (comment,) = cluster.read(1, f"{_path(vetoed)}/comments")
    author.write(2, "POST", f"{_path(vetoed)}/comments/{comment['id']}/replies", {"body": "Why?"})
    conversation = f"{API}/issues/{vetoed['number']}/comments"
    edited = author.write(3, "POST", conversation, {"body": "A text that is replaced"})
    author.write(1, "PATCH", f"{API}/issues/comments/{edited['id']}", {"body": 'Größe "1" 🚀\r\n'})

    dismissed = _propose(cluster, work, "dismissed")
    review = _review(cluster, dismissed, "REQUEST_CHANGES")
    dismissal = f"{_path(dismissed)}/reviews/{review['id']}/dismissals"
    cluster.write(1, "PUT", dismissal, {"message": "The reviewer is away"})

    rewritten = _propose(cluster, work, "force-pushed")
    _review(cluster, rewritten, "APPROVE")
    rewritten["reviewed_head"] = rewritten["head"]
    rewritten["head"] = _push_branch(cluster, work, APP, "force-pushed", "rewritten")

    deleted = _propose(cluster, work, "open-and-deleted")
    _review(cluster, deleted, "COMMENT")
    _delete_branch(cluster, work, deleted)


def _swept(cluster, work):
    pull = _open_pull(cluster, work, SWEPT, "swept")
    _review(cluster, pull, "COMMENT")
    _close(cluster, pull)
    _delete_branch(cluster, work, pull)
    cluster.cli("repo", "sweep", SWEPT, "--now", "--commit", pull["head"], "--yes")
    wait(lambda: pull["head"] not in _objects(cluster, SWEPT), TIMEOUT_S, "the head is gone", 1)
    cluster.expected["swept_pull"] = pull


def _propose(cluster, work, label, **more):
    pull = _open_pull(cluster, work, APP, label, **more)
    cluster.expected["pulls"][label] = pull
    return pull


def _open_pull(cluster, work, name, branch, **more):
    head = _push_branch(cluster, work, name, branch, "proposed")
    wanted = {"title": branch, "body": f"Adds {branch}.txt", "head": branch, "base": "main", **more}
    opened = acting_as(cluster, AUTHOR).write(1, "POST", f"/api/v3/repos/{name}/pulls", wanted)
    return {
        "repository": name,
        "number": opened["number"],
        "state": "open",
        "branch": branch,
        "branch_deleted": False,
        "head": head,
    }


def _push_branch(cluster, work, name, branch, word):
    """Pushes two commits that add a file with the branch's name, and returns the second."""
    work.git("checkout", "-B", branch, "main")
    for count in (1, 2):
        (work.path / f"{branch}.txt").write_text(f"{word} in {branch}\n" * count)
        work.git("add", ".")
        work.git("commit", "-m", f"Step {count} of {branch}")
    work.git("push", "--force", acting_as(cluster, AUTHOR).remote(2, name), branch)
    return work.tip()


def _review(cluster, pull, event):
    comment = {"path": f"{pull['branch']}.txt", "line": 2, "body": f"A line of {pull['branch']}"}
    review = {
        "commit_id": pull["head"],
        "event": event,
        "body": f"A review of {pull['branch']}",
        "comments": [comment],
    }
    return acting_as(cluster, REVIEWER).write(2, "POST", f"{_path(pull)}/reviews", review)


def _close(cluster, pull):
    acting_as(cluster, AUTHOR).write(3, "PATCH", _path(pull), {"state": "closed"})
    pull["state"] = "closed"


def _delete_branch(cluster, work, pull):
    url = acting_as(cluster, AUTHOR).remote(1, pull["repository"])
    work.git("push", "--delete", url, pull["branch"])
    pull["branch_deleted"] = True


def _path(pull):
    return f"/api/v3/repos/{pull['repository']}/pulls/{pull['number']}"


def _draft_release(cluster):
    wanted = {"tag_name": "v1", "body": "Notes that are not yet public", "draft": True}
    release = cluster.write(1, "POST", f"{API}/releases", wanted)
    content = "An asset that is not yet public"
    path = f"{API}/releases/{release['id']}/assets?name=draft.txt"
    asset = cluster.write(1, "POST", path, content.encode(), {"Content-Type": "text/plain"})
    cluster.expected["draft"] = {
        "id": release["id"],
        "body": wanted["body"],
        "asset_id": asset["id"],
        "asset_content": content,
        "asset_digest": metadata.digest(content.encode()),
    }


def _forks(cluster):
    forks = cluster.expected["forks"] = {}
    for name, public in ((f"{AUTHOR}/app", False), (f"{REVIEWER}/app", True)):
        cluster.cli("repo", "fork", APP, name)
        if public:
            cluster.cli("repo", "edit", name, "--public")
        copy = cluster.folder / f"fork-of-{name.partition('/')[0]}"
        git("clone", "--mirror", cluster.remote(1, name), str(copy), cwd=cluster.folder)
        reached = git("rev-list", "--all", "--objects", "--no-object-names", cwd=copy).out.split()
        held = _objects(cluster, name)
        unreached = {oid: kind for oid, kind in held.items() if oid not in reached}
        forks[name] = {"parent": APP, "public": public, "unreached_objects": unreached}


def _published(cluster):
    cluster.write(1, "POST", "/repos", {"repo_id": PUBLISHED})
    work = Work.init(cluster.folder / "published")
    work.commit("first")
    removed = work.commit("a secret")
    work.git("push", cluster.remote(1, PUBLISHED), "main")
    work.git("push", "--force", cluster.remote(1, PUBLISHED), "main~:main")
    cluster.cli("repo", "edit", PUBLISHED, "--public")
    assert removed in _objects(cluster, PUBLISHED)
    cluster.expected["published"] = {
        "repository": PUBLISHED,
        "removed_commit": removed,
        "removed_blob": work.tip(f"{removed}:file"),
    }


def _set_up(cluster, account):
    """Makes a token, a key and a hook of ``APP`` as ``account``. Each has the account's name."""
    admin = acting_as(cluster, account)
    token = {"for": APP, "name": account, "may": "read", "days": None}
    key_file = cluster.folder / account
    run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", account],
        os.environ,
        cluster.folder,
    )
    key = {
        "key": key_file.with_suffix(".pub").read_text().strip(),
        "title": account,
        "read_only": True,
    }
    hook = {
        "config": {"url": f"{receiver.ORIGIN}/{account}", "content_type": "json"},
        "events": ["push", "pull_request"],
    }
    return {
        "disabled": False,
        "token": admin.write(1, "POST", "/tokens", token)["token"],
        "key_id": admin.write(1, "POST", f"{API}/keys", key)["id"],
        "private_key": key_file.read_text(),
        "hook_id": admin.write(1, "POST", f"{API}/hooks", hook)["id"],
    }


def _objects(cluster, name):
    """Returns the type of every object on node-1's disk."""
    cluster.read(1, f"/repos/{name}")
    listed = git(
        "cat-file",
        "--batch-all-objects",
        "--batch-check=%(objectname) %(objecttype)",
        cwd=cluster.folder_of(1, name),
    )
    return dict(line.split() for line in listed.out.splitlines())
