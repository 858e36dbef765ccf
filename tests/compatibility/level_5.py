"""Adds the data of 0.6.0 to a fixture: rules that name their reporters, and wikis.

The recorder runs ``check_reporters`` too, so the release itself has confirmed which statuses count.
"""

import tempfile
from pathlib import Path

from tests.support.cluster.harness import Work, git

GATED = "lab/gated"
FORMER = "lab/draft"
"""The name that ``GATED`` had when its statuses were reported."""
TRASHED = "lab/shelved"
CONTEXT = "ci/gate"
RULES = {"by-account": "tess", "by-group": "testers", "by-token": "token:ci"}
"""Maps a folder of protected branches to its reporter."""
REPORTS = {
    "account": {"tess": "success", "walt": "failure"},
    "group": {"gus": "success"},
    "token": {"ci": "success", "other": "failure"},
    "unlisted": {"walt": "success", "other": "success", "leah": "success"},
    "failed": {"tess": "failure", "gus": "error", "ci": "pending", "walt": "success"},
}
"""The statuses of each branch, oldest first.
Gus is a tester, Leah was one, and Walt is only a writer."""
ACCEPTED = {"by-account/account", "by-group/group", "by-token/token"}


def fill(cluster):
    people = ("tess", "gus", "leah", "walt")
    records = {name: {"kind": "user"} for name in people}
    records["lab"] = {"kind": "group", "members": dict.fromkeys(people, "write")}
    records["testers"] = {"kind": "group", "members": {"gus": "write", "leah": "write"}}
    cluster.write(1, "PATCH", "/access", records)
    _repositories(cluster)
    tokens = {name: _token(cluster, name, "work") for name in people}
    tokens |= {label: _token(cluster, FORMER, label) for label in ("ci", "other")}
    cluster.expected["reporters"] = tokens
    for folder, reporter in RULES.items():
        target = "lab" if folder == "by-group" else FORMER
        options = (
            "--push",
            "write",
            "--force",
            "admin",
            "--status",
            CONTEXT,
            "--reporter",
            reporter,
        )
        cluster.cli("repo", "protect", target, f"{folder}/*", *options)
    for branch, reports in REPORTS.items():
        for reporter, state in reports.items():
            report(cluster, FORMER, branch, reporter, state)
    cluster.cli("group", "set", "testers", "leah", "none")
    cluster.cli("repo", "rename", FORMER, GATED)
    cluster.cli("repo", "delete", TRASHED, "--yes")
    cluster.expected["renamed_wikis"] = {f"{FORMER}.wiki": f"{GATED}.wiki"}
    cluster.expected["trash"] = cluster.read(1, "/-/trash")
    assert cluster.read(1, f"/repos/{FORMER}.wiki")["repo_id"] == f"{GATED}.wiki"
    assert cluster.served(1, f"/repos/{TRASHED}.wiki").status == 404
    if cluster.read(1, "/health")["level"] >= 6:
        # Leah's status counts by the rights with which she reported it.
        cluster.expected["accepted"] = sorted({*ACCEPTED, "by-group/unlisted"})
    check_reporters(cluster, 1)


def check_reporters(cluster, node, branches=tuple(REPORTS), accepted=None):
    """Pushes each branch under each rule, as a writer. Deletes the accepted refs afterwards."""
    accepted = accepted or cluster.expected.get("accepted", ACCEPTED)
    work = Work(Path(tempfile.mkdtemp(dir=cluster.folder)))
    url = cluster.remote(node, GATED, cluster.expected["reporters"]["walt"])
    git("clone", "--bare", url, ".", cwd=work.path)
    refspecs = {
        f"{folder}/{branch}": f"{branch}:{folder}/{branch}"
        for folder in RULES
        for branch in branches
    }
    refused = [refspec for ref, refspec in refspecs.items() if ref not in accepted]
    if refused:
        pushed = work.git("push", "--porcelain", url, *refused, ok=False)
        assert pushed.out.count("lacks required statuses") == len(refused), pushed.said
    work.git("push", url, *(refspecs[ref] for ref in accepted))
    work.git("push", "--delete", cluster.remote(node, GATED), *accepted)


def report(cluster, name, branch, reporter, state):
    headers = {"Authorization": f"Bearer {cluster.expected['reporters'][reporter]}"}
    status = {"state": state, "context": CONTEXT}
    cluster.write(1, "POST", f"/api/v3/repos/{name}/statuses/{branch}", status, headers)


def _token(cluster, holder, label):
    wanted = {"for": holder, "name": label, "may": "write", "days": None}
    return cluster.write(1, "POST", "/tokens", wanted)["token"]


def _repositories(cluster):
    """Creates two repositories with wikis. The first pair is public."""
    work = Work.init(cluster.folder / "gated")
    cluster.expected["trashed_wiki"] = {"refs/heads/main": work.commit()}
    for name in (FORMER, f"{FORMER}.wiki", TRASHED, f"{TRASHED}.wiki"):
        cluster.write(1, "POST", "/repos", {"repo_id": name})
        work.git("push", cluster.remote(1, name), "main")
    cluster.write(
        1, "PATCH", "/access", {name: {"public": True} for name in (FORMER, f"{FORMER}.wiki")}
    )
    for branch in REPORTS:
        work.commit(branch, size=2)
        work.git("branch", branch)
    work.git("push", cluster.remote(1, FORMER), *REPORTS)
