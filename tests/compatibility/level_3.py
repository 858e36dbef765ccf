"""Adds the data of level 3 to a fixture: statuses, releases, SHA-256, teams, chosen secrets, logins
and a long list."""

import os
import random
from concurrent.futures import ThreadPoolExecutor
from itertools import count

from tests.compatibility import metadata, receiver
from tests.support.cluster.harness import Work, git, refs_of, run

CHAIN_WRITES = 36
"""A chain of 32 writes is compacted, so this many leave both a compacted commit and later ones."""
HOOK_SECRET = "a chosen sécret"


def fill(cluster):
    cluster.expected["metadata"] = {}
    _shipped(cluster)
    _small(cluster, "acme/sha256", "sha256")
    cluster.cli("repo", "sweep", "acme/sha256", "--now", "--yes")
    _retired(cluster)
    _settings(cluster)
    _logins(cluster)
    _lost_file(cluster)


def describe(cluster):
    """Every commit with statuses is the tip of a branch or tag, because the statuses of other
    commits expire."""
    for name in cluster.expected["metadata"]:
        cluster.expected["metadata"][name] = _stored(cluster, name)


def add_missed_writes(cluster):
    """Writes statuses and releases while node-3 is down."""
    _status(cluster, "acme/shipped", "green", "late", "success", node=2)
    _upload(
        cluster,
        "acme/shipped",
        _release(cluster, "acme/shipped", "v3", make_latest="false"),
        "late.bin",
    )


def _stored(cluster, name):
    tips = refs_of(git("ls-remote", "--heads", cluster.remote(1, name), cwd=cluster.folder).out)
    return metadata.stored(cluster, 1, name, sorted(set(tips.values())))


def _api(cluster, method, path, body=None, node=1):
    return cluster.write(node, method, f"/api/v3{path}", body)


def _status(cluster, name, revision, context, state, node=1, **more):
    _api(
        cluster,
        "POST",
        f"/repos/{name}/statuses/{revision}",
        {"state": state, "context": context, **more},
        node,
    )


def _release(cluster, name, tag, /, **more):
    """Creates a release, and returns its path."""
    created = _api(cluster, "POST", f"/repos/{name}/releases", {"tag_name": tag, **more})
    return f"/repos/{name}/releases/{created['id']}"


def _upload(cluster, name, release, query, content=None, content_type="application/octet-stream"):
    """Uploads an asset, and returns its path."""
    path = f"/api/v3{release}/assets?name={query}"
    content = content or random.randbytes(300)
    asset = cluster.write(2, "POST", path, content, {"Content-Type": content_type})
    return f"/repos/{name}/releases/assets/{asset['id']}"


def _shipped(cluster, name="acme/shipped"):
    cluster.cli("repo", "create", name)
    work = Work.init(cluster.folder / "shipped")
    for branch in ("green", "waiting", "untested", "red"):
        red = work.commit(branch)
        work.git("branch", branch)
    candidates = (
        work.git("commit-tree", "-p", red, "-m", f"try {number}", "HEAD^{tree}").out.strip()
        for number in count()
    )
    # Shares the log of ``red``.
    work.git("branch", "neighbor", next(oid for oid in candidates if oid[:2] == red[:2]))
    work.git("tag", "-a", "-m", "The first release", "v1", "green")
    work.git("push", cluster.remote(1, name), "refs/heads/*", "v1")
    cluster.expected["metadata"][name] = None
    _statuses(cluster, name)
    _releases(cluster, name)


def _statuses(cluster, name):
    _status(
        cluster,
        name,
        "red",
        "ci/test",
        "failure",
        description='3 "tests" failed\nin größe.py',
        target_url="https://ci/1",
    )
    _status(cluster, name, "neighbor", "ci/test", "error")
    for number in range(CHAIN_WRITES):
        state = "success" if number >= CHAIN_WRITES - 3 else "pending"
        _status(
            cluster,
            name,
            "red",
            f"ci/shard-{number % 3}",
            state,
            node=number % 3 + 1,
            description=f"step {number}",
        )
    for context, state in (
        ("CI/Test", "failure"),
        ("ci/test", "success"),
        ("検査", "success"),
        (None, "success"),
    ):
        _status(cluster, name, "green", context, state)
    with ThreadPoolExecutor(8) as pool:  # concurrent writes share a change
        list(
            pool.map(
                lambda number: _status(cluster, name, "waiting", f"ci/job-{number}", "pending"),
                range(8),
            )
        )


def _releases(cluster, name):
    first = _release(cluster, name, "v1", name="First", body="Notes that are replaced")
    shared = random.randbytes(300)
    _upload(cluster, name, first, "app.tar.gz&label=The%20%C3%A4pp", shared, "application/gzip")
    _api(cluster, "DELETE", _upload(cluster, name, first, "mistake.bin"))
    deleted = _release(cluster, name, "v1.0.1")
    _upload(cluster, name, deleted, "app.tar.gz", shared)
    _release(cluster, name, "v1.1", target_commitish="waiting", make_latest="legacy")
    published = _release(cluster, name, "v1.2", draft=True)
    _api(cluster, "DELETE", deleted, node=3)
    # A deletion compacts the log. The following writes remain separate lines.
    _api(cluster, "PATCH", published, {"draft": False})
    _api(
        cluster,
        "PATCH",
        first,
        {"name": "Größe 1", "body": '# Notes\r\n\n- "quoted" \\ 🚀\n', "make_latest": "true"},
        node=2,
    )
    _upload(cluster, name, first, "gr%C3%B6%C3%9Fe%201.txt", b"text\n", "text/plain")
    _release(cluster, name, "v0.9", target_commitish="green", make_latest="false")
    _upload(
        cluster, name, _release(cluster, name, "next/v2-rc1", prerelease=True), "app.tar.gz", shared
    )
    _upload(
        cluster, name, _release(cluster, name, "v2", draft=True, body="Not yet public"), "draft.bin"
    )
    _api(cluster, "DELETE", f"/repos/{name}/git/refs/tags/v0.9")  # its release stays published


def _small(cluster, name, object_format):
    """Creates a repository with one status and one release, under a former name."""
    former = f"{name}-former"
    cluster.cli("repo", "create", former, "--object-format", object_format)
    folder = name.partition("/")[2]
    git(
        "init",
        f"--object-format={object_format}",
        folder,
        cwd=cluster.folder,
    )
    work = Work(cluster.folder / folder)
    work.commit()
    work.git("push", cluster.remote(1, former), "main")
    _status(cluster, former, "main", "ci/test", "failure")
    _upload(cluster, former, _release(cluster, former, "v1"), "app.bin")
    cluster.cli("repo", "rename", former, name)
    cluster.expected["metadata"][name] = None


def _retired(cluster, name="acme/retired"):
    _small(cluster, name, "sha1")
    del cluster.expected["metadata"][name]
    cluster.expected["trashed_metadata"] = {name: _stored(cluster, name)}
    cluster.expected["trashed_refs"][name] = refs_of(
        git("ls-remote", cluster.remote(1, name), cwd=cluster.folder).out
    )
    cluster.cli("repo", "delete", name, "--yes")
    cluster.expected["trash"] = cluster.read(1, "/-/trash")


def _settings(cluster):
    run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "deploy"], os.environ, cluster.folder)
    for line in (
        "user add dora",
        "token revoke --all --user dora --yes",  # her initial token would expire
        "repo protect acme/shipped *-stable --push alice",
        "repo edit alice/art --archive-lfs",
    ):
        cluster.cli(*line.split())
    shipped = "/repos/acme/shipped"
    team = "/orgs/acme/teams/platform"
    hooks = "/repos/alice/project/hooks"
    key = (cluster.folder / "deploy.pub").read_text().rpartition(" ")[0]
    for request in (
        ("PUT", f"{shipped}/topics", {"names": ["git", "high-availability"]}),
        ("POST", f"{shipped}/keys", {"key": key, "title": "Deploys (größe)", "read_only": True}),
        ("POST", "/orgs/acme/teams", {"name": "Platform", "description": "Runs the servers"}),
        ("PUT", f"{team}/memberships/dora", {"role": "member"}),
        ("PUT", f"{team}{shipped}", {"permission": "push"}),
        (
            "POST",
            hooks,
            {
                "config": {
                    "url": f"{receiver.ORIGIN}/chosen",
                    "secret": HOOK_SECRET,
                    "content_type": "form",
                }
            },
        ),
        (
            "POST",
            hooks,
            {
                "config": {"url": f"{receiver.ORIGIN}/inactive", "content_type": "json"},
                "active": False,
            },
        ),
    ):
        _api(cluster, *request)
    cluster.cli("hook", "rotate", "--yes")  # the chosen secret stays encrypted with the former key
    rotated = cluster.cli("hook", "rotate", "--finish", "--yes", "--json").json()["hooks"]
    paths = (f"{shipped}/topics", f"{shipped}/keys", f"{shipped}/teams", f"{team}/members", hooks)
    cluster.expected |= {
        "hook_secret": next(each["secret"] for each in rotated if each["name"] == "ci"),
        "chosen_secret": HOOK_SECRET,
        "settings": {path: metadata.portable(cluster.read(1, f"/api/v3{path}")) for path in paths},
    }


def _logins(cluster):
    cluster.cli("user", "link", "dora", receiver.ISSUER, "00u-dora")
    cluster.cli(
        "repo",
        "job",
        "acme/shipped",
        "deploy",
        receiver.ISSUER,
        "job:deploy",
        "--claim",
        "stage=live",
    )
    cluster.expected["logins"] = {
        "acme/shipped": [{"sub": "00u-dora"}, {"sub": "job:deploy", "stage": "live"}]
    }


def _lost_file(cluster, name="alice/pointers"):
    cluster.cli("repo", "create", name)
    work = Work.init(cluster.folder / "pointers")
    (work.path / "lost.bin").write_text(
        f"version https://git-lfs.github.com/spec/v1\noid sha256:{'5' * 64}\nsize 5\n"
    )
    work.git("add", "lost.bin")
    work.commit()
    work.git("push", "-o", "missing-files", cluster.remote(1, name), "main")
    cluster.cli("lfs", "missing", name, "--accept")
