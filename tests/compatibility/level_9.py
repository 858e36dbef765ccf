"""Makes the data of ``queued.tar.xz``: a merge queue, code owners, mail that is not yet sent, and
credentials that other credentials have made.

Besides the usual keys, ``expected.json`` has these:

    stopped_at_s  The time on the nodes' clocks when they stopped; see ``past_clock.py``.
    tokens        A token of each account that works on ``APP``.
    pulls         The pull requests of ``APP``, by a label that tells what became of each.
    answers       What GitHub's API showed of them, by path.
    made          Tokens that a token or an admin has made, by a label; see ``_made_credentials``.
    issued_key    The private half of an SSH key that ``ADMIN`` has added to ``NEWCOMER``.
    session       The cookie of a browser in which the author has signed in with his token
                  ``browser``.
    unsubscribe   The link at the end of a mail that the reviewer has received.
"""

import json
import os
import re
from dataclasses import replace
from urllib.parse import urlencode, urlsplit

from tests.compatibility import metadata, receiver
from tests.compatibility.fixtures import TIMEOUT_S
from tests.compatibility.level_8 import API, APP, AUTHOR, REVIEWER, acting_as
from tests.support.cluster.harness import Work, run
from tests.support.fakes.mail import text_of
from tests.support.waiting import wait

OWNER = "dave"
"""The only member of ``GROUP``, which owns the folder ``prod``."""
GROUP = "ops"
WITHOUT_MAIL = "erin"
ADMIN = "frank"
DEPARTED_ADMIN = "gina"
NEWCOMER = "hugo"
QUEUE = ("first", "second", "third")
"""The labels of the queue's entries. Only the candidate of the second one has passed."""
CODEOWNERS = f"/prod/ @{GROUP}\n"
AUTOLINK = {"key_prefix": "JIRA-", "url_template": "https://jira.example.org/browse/JIRA-<num>"}
BACKUP_FORMAT = 7
_NOT_STORED = (
    "mergeable",
    "mergeable_state",
    "rebaseable",
    "unmet_requirements",
    "merge_methods",
    "auto_merge_would_wait",
)
"""The fields of a pull request that a node computes whenever it is asked."""


def fill(cluster, sink):
    """``sink`` is the cluster's mail server. It is stopped halfway."""
    cluster.expected |= {"pulls": {}, "deleted": []}
    _accounts(cluster)
    work = _repository(cluster)
    _delivered_mail(cluster, work, sink)
    sink.stop()
    _kept_commits(cluster, work)
    _ended_merges(cluster, work)
    _queue(cluster, work)
    _owned(cluster, work)
    _dismissed_by_reviewer(cluster, work)
    _made_credentials(cluster)
    browser = _token(cluster, cluster.expected["tokens"][AUTHOR], AUTHOR, "browser")
    cluster.expected["session"] = sign_in(cluster, browser)
    cluster.expected["answers"] = answers(cluster, 1)
    cluster.cli("backup", "make", "backup")
    (manifest,) = (cluster.folder / "backup" / "backups").iterdir()
    assert json.loads(manifest.read_text())["format"] == BACKUP_FORMAT


def answers(cluster, node):
    """Returns what the API shows of every pull request, without the computed fields."""
    found = {f"{API}/autolinks": cluster.read(node, f"{API}/autolinks")}
    for each in cluster.expected["pulls"].values():
        path = path_of(each)
        pull = cluster.read(node, path)
        for side in ("head", "base"):
            del pull[side]["repo"]
        found[path] = {key: value for key, value in pull.items() if key not in _NOT_STORED}
        for part in (f"{path}/reviews", f"{path}/comments", _conversation_of(each)):
            found[part] = cluster.read(node, part)
    return metadata.portable(found)


def path_of(pull):
    return f"{API}/pulls/{pull['number']}"


def page_of(pull):
    return f"/{APP}/pull/{pull['number']}"


def report(cluster, commit, state="success"):
    cluster.write(1, "POST", f"{API}/statuses/{commit}", {"context": "ci", "state": state})


def approve(cluster, pull, account=REVIEWER):
    review = {"event": "APPROVE", "commit_id": pull["head"]}
    acting_as(cluster, account).write(2, "POST", f"{path_of(pull)}/reviews", review)


def ask_to_merge(cluster, pull, method="squash"):
    wanted = {"merge_method": method}
    acting_as(cluster, AUTHOR).write(3, "PUT", f"{path_of(pull)}/auto_merge", wanted)


def candidate_of(cluster, pull):
    """Waits until the pull request has a candidate, and returns its commit."""
    entry = once(cluster, pull, lambda shown: (shown["merge_queue_entry"] or {}).get("candidate"))
    return entry["sha"]


def landed(cluster, pull):
    """Waits until the pull request is merged, and returns the commit that has landed."""
    return once(cluster, pull, lambda shown: shown["merge_commit_sha"])


def once(cluster, pull, part_of):
    """Waits until a part of the pull request is set, and returns it."""
    what = f"the pull request {pull['branch']} moves on"
    return wait(lambda: part_of(cluster.read(1, path_of(pull))), TIMEOUT_S, what, 0.2)


def mention(cluster, pull, account):
    comment = {"body": f"@{account}, see JIRA-7"}
    acting_as(cluster, AUTHOR).write(1, "POST", _conversation_of(pull), comment)


def sign_in(cluster, token):
    """Returns the cookie of a new session."""
    response = submit(cluster, "", "/-/sign-in", {"token": token})
    return response.headers["Set-Cookie"].partition(";")[0]


def visit(cluster, cookie, path, node=1):
    headers = {"Accept": "text/html", "Cookie": cookie}
    return replace(cluster, token="").served(node, path, headers)


def submit(cluster, cookie, path, fields):
    headers = {
        "Accept": "text/html",
        "Cookie": cookie,
        "Origin": cluster.url(1),
        "Content-Type": "application/x-www-form-urlencoded",
    }
    response = replace(cluster, token="").served(1, path, headers, "POST", urlencode(fields))
    assert response.status == 303, response
    return response


def _accounts(cluster):
    members = dict.fromkeys((AUTHOR, REVIEWER, WITHOUT_MAIL), "write") | {OWNER: "admin"}
    records = {name: {"kind": "user", "email": f"{name}@example.org"} for name in members}
    records[WITHOUT_MAIL]["mail_off"] = True
    records |= {
        "acme": {"kind": "group", "members": members},
        GROUP: {"kind": "group", "members": {OWNER: "write"}},
        ADMIN: {"kind": "user", "admin": True},
        DEPARTED_ADMIN: {"kind": "user", "admin": True},
    }
    cluster.write(1, "PATCH", "/access", records)
    cluster.expected["tokens"] = {
        name: _token(cluster, cluster.token, name, "work")
        for name in (*members, ADMIN, DEPARTED_ADMIN)
    }


def _repository(cluster):
    cluster.write(1, "POST", "/repos", {"repo_id": APP})
    work = Work.init(cluster.folder / "work")
    (work.path / "CODEOWNERS").write_text(CODEOWNERS)
    work.git("add", ".")
    work.commit("first")
    work.git("push", cluster.remote(1, APP), "main")
    cluster.cli("repo", "grant", APP, GROUP, "write")
    rule = ("--approvals", "1", "--code-owners", "--strict", "--status", "ci")
    cluster.cli("repo", "protect", APP, "main", *rule)
    cluster.write(1, "POST", f"{API}/autolinks", AUTOLINK)
    config = {"url": f"{receiver.ORIGIN}/queue", "content_type": "json"}
    cluster.write(1, "POST", f"{API}/hooks", {"config": config, "events": ["merge_group"]})
    return work


def _delivered_mail(cluster, work, sink):
    pull = _propose(cluster, work, "mailed")
    _ask_for_review(cluster, pull, REVIEWER)
    (mail,) = wait(lambda: sink.to(REVIEWER), TIMEOUT_S, "the first mail", 0.2)
    link = urlsplit(re.search(r"\S+/-/unsubscribe\S+", text_of(mail))[0])
    cluster.expected["unsubscribe"] = f"{link.path}?{link.query}"


def _kept_commits(cluster, work):
    pull = _propose(cluster, work, "closed-and-swept")
    author = acting_as(cluster, AUTHOR)
    author.write(3, "PATCH", path_of(pull), {"state": "closed"})
    work.git("push", "--delete", author.remote(1, APP), pull["branch"])
    cluster.cli("repo", "sweep", APP, "--now", "--yes")


def _ended_merges(cluster, work):
    merged = _enqueue(cluster, work, "landed")
    report(cluster, candidate_of(cluster, merged))
    landed(cluster, merged)
    acting_as(cluster, AUTHOR).write(1, "PATCH", path_of(merged), {"title": "Edited afterwards"})

    failed = _enqueue(cluster, work, "failed")
    report(cluster, candidate_of(cluster, failed), "failure")
    once(cluster, failed, lambda shown: shown["auto_merge_ended"])


def _queue(cluster, work):
    for label, method in zip(QUEUE, ("squash", "merge", "rebase"), strict=True):
        pull = _enqueue(cluster, work, label, method)
        pull["candidate"] = candidate_of(cluster, pull)
    first, second, _ = (cluster.expected["pulls"][label] for label in QUEUE)
    report(cluster, first["candidate"], "pending")
    report(cluster, second["candidate"])

    unapproved = _propose(cluster, work, "unapproved")
    report(cluster, unapproved["head"])
    _ask_for_review(cluster, unapproved, REVIEWER, WITHOUT_MAIL)
    ask_to_merge(cluster, unapproved)


def _owned(cluster, work):
    """This automatic merge lacks only the approval of a code owner."""
    path = "prod/settings.txt"
    pull = _propose(cluster, work, "owned", path)
    once(cluster, pull, lambda shown: shown["requested_teams"])
    comment = {"path": path, "subject_type": "file", "commit_id": pull["head"], "body": "A file"}
    acting_as(cluster, REVIEWER).write(2, "POST", f"{path_of(pull)}/comments", comment)
    approve(cluster, pull)
    report(cluster, pull["head"])
    ask_to_merge(cluster, pull)


def _dismissed_by_reviewer(cluster, work):
    """The reviewer marks one pull request as done, and mutes another."""
    cookie = sign_in(cluster, cluster.expected["tokens"][REVIEWER])
    done = _propose(cluster, work, "done")
    mention(cluster, done, REVIEWER)
    page = visit(cluster, cookie, page_of(done)).body.decode()
    seen = re.search(r'name="seen" value="(.*?)"', page)[1]
    submit(cluster, cookie, page_of(done), {"do": "done", "key": "1", "seen": seen})

    muted = _propose(cluster, work, "muted")
    submit(cluster, cookie, f"{page_of(muted)}/mute", {"do": "mute"})
    _ask_for_review(cluster, muted, REVIEWER)


def _made_credentials(cluster):
    """Makes the tokens of ``expected["made"]``. Only ``stopped`` does not work."""
    tokens = cluster.expected["tokens"]
    parent = _token(cluster, tokens[OWNER], OWNER, "parent")
    child = _token(cluster, parent, OWNER, "child")
    admin = acting_as(cluster, ADMIN)
    admin.write(1, "PATCH", "/access", {NEWCOMER: {"kind": "user"}})
    cluster.expected["made"] = {
        "parent": parent,
        "child": child,
        "grandchild": _token(cluster, child, OWNER, "grandchild"),
        "of_repository": _token(cluster, child, APP, "deploy", may="read"),
        "issued": _token(cluster, admin.token, NEWCOMER, "issued"),
        "stopped": _token(cluster, tokens[DEPARTED_ADMIN], NEWCOMER, "stopped"),
    }
    keygen = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", "issued"]
    run(keygen, os.environ, cluster.folder)
    key = {"key": (cluster.folder / "issued.pub").read_text().strip()}
    admin.write(1, "PATCH", "/access", {NEWCOMER: {"keys": {"laptop": key}}})
    cluster.expected["issued_key"] = (cluster.folder / "issued").read_text()
    cluster.write(1, "PATCH", "/access?settle_later=true", {DEPARTED_ADMIN: {"disabled": True}})


def _token(cluster, maker, holder, name, may="all"):
    """Creates a token with the token ``maker``."""
    wanted = {"for": holder, "name": name, "may": may, "days": None}
    return replace(cluster, token=maker).write(1, "POST", "/tokens", wanted)["token"]


def _enqueue(cluster, work, label, method="squash"):
    pull = _propose(cluster, work, label)
    approve(cluster, pull)
    report(cluster, pull["head"])
    ask_to_merge(cluster, pull, method)
    return pull


def _propose(cluster, work, label, path=""):
    """The branch and the title are the label."""
    author = acting_as(cluster, AUTHOR)
    work.git("checkout", "-B", label, "main")
    file = work.path / (path or f"{label}.txt")
    file.parent.mkdir(exist_ok=True)
    file.write_text(f"proposed in {label}\n")
    work.git("add", ".")
    work.git("commit", "-m", f"Add {file.name}")
    work.git("push", author.remote(2, APP), label)
    opened = author.write(
        1, "POST", f"{API}/pulls", {"title": label, "head": label, "base": "main"}
    )
    pull = {"number": opened["number"], "branch": label, "head": work.tip()}
    cluster.expected["pulls"][label] = pull
    return pull


def _ask_for_review(cluster, pull, *accounts):
    path = f"{path_of(pull)}/requested_reviewers"
    acting_as(cluster, AUTHOR).write(1, "POST", path, {"reviewers": accounts})


def _conversation_of(pull):
    return f"{API}/issues/{pull['number']}/comments"
