"""No write is answered from an outdated copy, whatever the nodes' default consistency is.

In each case, a node misses one change, and then gets a write that its own copy shows as done, or as
impossible. If its peers are slow, it must perform the write, at the latest on a second try. If it
is cut off, it must say that it is unavailable.
"""

import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256
from unittest.mock import patch

import pytest

from node.protocol.messages import Commit, Prepare
from tests.stateful.cluster import SETTLE_S, Answer, new_cluster
from tests.stateful.limits import HOOK_ORIGIN, SETTINGS
from tests.support.fakes.fakes import LATENCY_S

pytestmark = pytest.mark.slow

CURRENT = "node-1"
LAGGING = "node-3"
SLOW_S = 0.2
LFS = {"Content-Type": "application/vnd.git-lfs+json"}
CONTENT = b"a large file"
FILE = {"oid": sha256(CONTENT).hexdigest(), "size": len(CONTENT)}


class Client:
    """A cluster admin who uses one node.
    ``name`` is the case's own name for a repository, an account or a hook."""

    def __init__(self, cluster, node, name):
        self.cluster = cluster
        self.node = node
        self.name = name
        self.repo = f"ada/{name}"

    def call(self, method, path, body=None, headers=None):
        """Only the current node is asked for linearizable reads, because it shows the truth."""
        fresh = {"X-Gitquorum-Consistency": "linearizable"} if self.node == CURRENT else {}
        return self.cluster.call(self.node, method, path, body, fresh | (headers or {}))

    def rest(self, method, path="", body=None):
        return self.call(method, f"/repos/{self.repo}{path}", body)

    def github(self, method, path="", body=None):
        return self.call(method, f"/api/v3/repos/{self.repo}{path}", body)

    def lfs(self, method, path, body=None):
        return self.call(method, f"/{self.repo}.git/info/lfs/{path}", body, LFS)

    def run(self, *arguments):
        return self.cluster.command(self.node, self.cluster.token, *arguments)

    def create(self):
        return self.call("POST", "/repos", {"repo_id": self.repo})

    def commit(self, text):
        body = {"branch": "main", "message": text, "files": [{"path": "file", "content": text}]}
        return self.rest("POST", "/commits", body).json["commit"]

    def main(self):
        return self.github("GET", "/git/ref/heads/main").json["object"]["sha"]

    def record(self, name):
        return self.call("GET", f"/access?name={name}").json["records"].get(name, {})


@dataclass(frozen=True)
class Write:
    send: Callable
    is_done: Callable


CASES = []


def case(function):
    """Adds a case. It gets clients of a current and of the lagging node, and ``lag``, after which
    that node misses changes."""
    CASES.append(function)
    return function


# ------------------------------------------------------------ rights and settings


@case
def revoke_a_grant(current, lagging, lag):
    current.create()
    lag()
    current.run("repo", "grant", current.repo, "bob", "write")
    return Write(
        lambda: lagging.run("repo", "grant", current.repo, "bob", "none"),
        lambda: not current.record(current.repo).get("grants"),
    )


@case
def remove_a_collaborator(current, lagging, lag):
    current.create()
    lag()
    current.github("PUT", "/collaborators/bob", {})
    return Write(
        lambda: lagging.github("DELETE", "/collaborators/bob"),
        lambda: not current.record(current.repo).get("grants"),
    )


@case
def revoke_a_token(current, lagging, lag):
    lag()
    current.run("token", "create", "leaked", "--user", "bob")
    return Write(
        lambda: lagging.run("token", "revoke", "leaked", "--user", "bob"),
        lambda: "leaked" not in current.record("bob")["tokens"],
    )


@case
def import_rights(current, lagging, lag):
    file = current.cluster.folder / "rights.json"
    file.write_text(current.run("access", "export").out)
    lag()
    current.run("user", "edit", "bob", "--admin")
    return Write(
        lambda: lagging.run("access", "import", file, "--yes"),
        lambda: not current.record("bob").get("admin"),
    )


@case
def remove_an_account(current, lagging, lag):
    lag()
    current.run("user", "add", current.name)
    return Write(
        lambda: lagging.run("user", "remove", current.name, "--yes"),
        lambda: current.record(current.name)["kind"] == "removed",
    )


@case
def revoke_what_an_account_leaves(current, lagging, lag):
    secret = current.run("user", "add", current.name, "--admin", "--json").json["token"]
    lag()
    current.cluster.command(CURRENT, secret, "token", "create", "left", "--user", "bob")
    return Write(
        lambda: lagging.call(
            "POST", f"/-/departures/{current.name}", {"action": "disable", "revoke": True}
        ),
        lambda: "left" not in current.record("bob")["tokens"],
    )


@case
def edit_a_rule(current, lagging, lag):
    lag()
    current.run("repo", "protect", "bob", "main", "--status", "ci")
    return Write(
        lambda: lagging.run("repo", "protect", "bob", "main", "--no-status"),
        lambda: "statuses" not in current.record("bob")["protect"]["refs/heads/main"],
    )


@case
def remove_a_hook(current, lagging, lag):
    lag()
    current.call("POST", "/hooks", {"name": "ci", "url": HOOK_ORIGIN, "repos": ["bob/*"]})
    return Write(
        lambda: lagging.call("DELETE", "/hooks/ci"),
        lambda: not current.call("GET", "/hooks").json["hooks"],
    )


# ------------------------------------------------------------ names


@case
def create_again(current, lagging, lag):
    current.create()
    lag()
    current.rest("DELETE")
    return Write(lagging.create, lambda: current.rest("GET").ok)


@case
def delete_a_namesake(current, lagging, lag):
    current.create()
    lag()
    current.rest("DELETE")
    current.create()
    return Write(lambda: lagging.rest("DELETE"), lambda: current.rest("GET").status == 404)


@case
def rename_back(current, lagging, lag):
    current.create()
    lag()
    current.rest("POST", "/rename", {"to": "ada/renamed"})
    return Write(
        lambda: lagging.rest("POST", "/rename", {"to": current.repo}),
        lambda: current.rest("GET").json["repo_id"] == current.repo,
    )


@case
def undelete(current, lagging, lag):
    current.create()
    lag()
    current.rest("DELETE")
    return Write(
        lambda: lagging.run("repo", "undelete", current.repo), lambda: current.rest("GET").ok
    )


# ------------------------------------------------------------ refs and contents


def miss_a_commit(current, lag):
    """Returns the commit that the lagging node still has on ``main``."""
    current.create()
    first = current.commit("first")
    lag()
    current.commit("second")
    return first


@case
def move_a_ref_back(current, lagging, lag):
    first = miss_a_commit(current, lag)
    return Write(
        lambda: lagging.github("PATCH", "/git/refs/heads/main", {"sha": first, "force": True}),
        lambda: current.main() == first,
    )


@case
def restore_a_ref(current, lagging, lag):
    current.create()
    first = current.commit("first")
    current.commit("second")
    restore = (
        "repo",
        "restore-ref",
        current.repo,
        "main",
        "--before",
        current.rest("GET").json["version"],
    )
    current.run(*restore)
    lag()
    current.commit("third")
    return Write(lambda: lagging.run(*restore), lambda: current.main() == first)


@case
def import_again(current, lagging, lag):
    source = current.cluster.folder / "source"
    git = "git", "-C", source, "-c", "user.name=Ada", "-c", "user.email=ada@example.org"
    source.mkdir()
    subprocess.run([*git, "init", "--quiet", "--initial-branch=main"], check=True)
    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "--message=first"], check=True)
    subprocess.run([*git, "tag", "v1"], check=True)
    update = "repo", "import", source, current.repo, "--update"
    current.run(*update)
    lag()
    current.github("DELETE", "/git/refs/tags/v1")
    return Write(lambda: lagging.run(*update), lambda: current.github("GET", "/git/ref/tags/v1").ok)


def miss_a_new_default_branch(current, lag):
    current.create()
    current.github("POST", "/git/refs", {"ref": "refs/heads/next", "sha": current.commit("first")})
    lag()
    current.rest("PATCH", "", {"head": "refs/heads/next"})
    return lambda: current.rest("GET").json["head"] == "refs/heads/main"


@case
def set_the_default_branch(current, lagging, lag):
    is_done = miss_a_new_default_branch(current, lag)
    return Write(lambda: lagging.rest("PATCH", "", {"head": "refs/heads/main"}), is_done)


@case
def report_a_status(current, lagging, lag):
    lag()
    current.create()
    commit = current.commit("first")
    return Write(
        lambda: lagging.github("POST", f"/statuses/{commit}", {"state": "failure"}),
        lambda: current.github("GET", f"/commits/{commit}/status").json["state"] == "failure",
    )


@case
def publish_a_release_again(current, lagging, lag):
    current.create()
    current.commit("first")
    release = current.github("POST", "/releases", {"tag_name": "v1"}).json["id"]
    lag()
    current.github("DELETE", f"/releases/{release}")
    return Write(
        lambda: lagging.github("POST", "/releases", {"tag_name": "v1"}),
        lambda: current.github("GET", "/releases/tags/v1").ok,
    )


# ------------------------------------------------------------ Git LFS


@case
def upload_a_large_file_again(current, lagging, lag):
    def upload(client):
        answer = client.lfs("POST", "objects/batch", {"operation": "upload", "objects": [FILE]})
        is_wanted = answer.ok and "actions" in answer.json["objects"][0]
        return client.lfs("PUT", f"objects/{FILE['oid']}", CONTENT) if is_wanted else answer

    current.create()
    upload(current)
    lag()
    current.rest("DELETE", "?permanent=true")
    current.create()
    return Write(lambda: upload(lagging), lambda: current.lfs("GET", f"objects/{FILE['oid']}").ok)


def miss_a_lock(current, lag):
    current.create()
    lag()
    return current.lfs("POST", "locks", {"path": "logo.psd"}).json["lock"]


@case
def unlock(current, lagging, lag):
    lock = miss_a_lock(current, lag)
    return Write(
        lambda: lagging.lfs("POST", f"locks/{lock['id']}/unlock", {}),
        lambda: not current.lfs("GET", "locks").json["locks"],
    )


@case
def unlock_by_command(current, lagging, lag):
    miss_a_lock(current, lag)
    return Write(
        lambda: lagging.run("lfs", "unlock", current.repo, "logo.psd"),
        lambda: not current.lfs("GET", "locks").json["locks"],
    )


@case
def verify_locks_before_a_push(current, lagging, lag):
    def verify():
        answers.append(lagging.lfs("POST", "locks/verify", {}))
        return answers[-1]

    answers = []
    lock = miss_a_lock(current, lag)
    return Write(verify, lambda: answers[-1].json["ours"] == [lock])


# ------------------------------------------------------------ the test


class Link:
    """The network between the lagging node and its peers."""

    def __init__(self, cluster):
        self.delay_s = LATENCY_S
        self.missed = 0
        cluster._simulation.network.rule = self._delay_of

    def cut(self):
        time.sleep(SETTLE_S)
        self.delay_s = None
        self.missed = 0

    def restore(self):
        self.delay_s = LATENCY_S
        time.sleep(SETTLE_S)

    def _delay_of(self, sender, to, message):
        if LAGGING not in (sender, to):
            return LATENCY_S
        if self.delay_s is None and isinstance(message, Prepare | Commit):
            self.missed += 1
        return self.delay_s


def is_success(answer):
    return answer.status in (200, 201, 204) if isinstance(answer, Answer) else answer.code == 0


def is_unavailable(answer):
    """Git LFS gets 429 in place of 503, because git-lfs repeats a batch only then."""
    return answer.status in (429, 503) if isinstance(answer, Answer) else answer.code == 4


def wrong_answer_with_slow_peers(write, link):
    link.delay_s = SLOW_S
    answer = write.send()
    # This is a true answer too, for example while the node still suspects its peers.
    if is_unavailable(answer):
        link.restore()
        answer = write.send()
    return None if is_success(answer) and write.is_done() else answer


def wrong_answer_without_peers(write, link):
    answer = write.send()
    return None if is_unavailable(answer) else answer


@pytest.mark.long
@pytest.mark.parametrize(
    "wrong_answer",
    [wrong_answer_with_slow_peers, wrong_answer_without_peers],
    ids=["slow", "cut-off"],
)
def test_a_node_that_has_missed_a_change_does_not_answer_a_write_from_its_copy(
    wrong_answer, monkeypatch, tmp_path
):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    wrong = []
    with patch.dict(SETTINGS, consistency="local"), new_cluster() as cluster:
        cluster.found()
        cluster.must("user", "add", "bob")
        link = Link(cluster)
        for each in CASES:
            name = each.__name__
            write = each(Client(cluster, CURRENT, name), Client(cluster, LAGGING, name), link.cut)
            time.sleep(SLOW_S)
            assert link.missed, f"{name}: the node has missed nothing: {cluster.trace[-3:]}"
            answer = wrong_answer(write, link)
            if answer:
                wrong.append(f"{name}: {answer}")
            link.restore()
        cluster.check_logs()
    assert not wrong, "\n".join(wrong)
