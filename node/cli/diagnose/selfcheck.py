"""Checks with stock git that the cluster works: pushes a commit to one node, clones from another,
and compares the two.

The repository ``gitquorum/selfcheck`` is kept; each run adds one commit to it. Git runs without the
user's configuration, credentials and proxies, except a login's, so any failure lies with the
cluster. The secret is passed in git's environment, because every user of the machine can see a
command line.
"""

import os
import subprocess
import tempfile
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from node.cli.client import git
from node.cli.client.connection import proxy, trust
from node.cli.client.errors import CommandError, Exit
from node.cli.client.git import settings_environment
from node.cli.client.progress import Reporter
from node.cli.client.repositories import SELFCHECK_REPOSITORY, clone_url
from node.cli.client.rest import NodeSilent, authorization, get, refuse, request
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.running.waiting import why_not_ready
from node.common.answers.access import WhoAmI

GIT_TIMEOUT_S = 30.0


def selfcheck(home: Home, reporter: Reporter) -> dict[str, Any]:
    """Creates the repository if needed, pushes, clones from another node and compares. Returns the
    results.

    Raises:
        CommandError: with the step that failed and git's last lines of output.
    """
    ready = [node for node in home.load().nodes if why_not_ready(node) is None]
    if not ready:
        raise CommandError("no node is ready to write; see: gitquorum status", Exit.UNAVAILABLE)
    through = ready[0]
    other = ready[-1]
    account = get(through.url, "/whoami").body_as(WhoAmI).get("account")
    # Only an operator may write there.
    repository = f"{account}/gitquorum-selfcheck" if account else SELFCHECK_REPOSITORY
    _ensure_repository(through, repository)
    with tempfile.TemporaryDirectory(prefix="gitquorum-selfcheck-") as folder:
        seen = _push_and_clone(Path(folder), repository, through, other)
    reporter.progress(f"pushed {seen['oid'][:12]} to {through.id} in {seen['push_ms']:.0f} ms:")
    for line in seen["remote"]:
        reporter.progress(f"  remote: {line}")
    reporter.progress(f"cloned from {other.id}: same commit, git fsck --strict passed")
    return {
        "ok": True,
        "repository": repository,
        "pushed_to": through.id,
        "cloned_from": other.id,
        **seen,
    }


def _ensure_repository(node: ClusterNode, repository: str) -> None:
    try:
        answer = request(node.url, "POST", "/repos", body={"repo_id": repository})
    except NodeSilent as error:
        raise CommandError(str(error), Exit.UNAVAILABLE) from error
    if answer.status == 202:
        raise CommandError(
            f"outcome unknown: {repository} may or may not have been created; try again",
            Exit.UNKNOWN,
        )
    if not answer.ok and answer.status != 409:
        raise refuse(answer, f"{repository} was not created")


def _push_and_clone(
    folder: Path, repository: str, through: ClusterNode, other: ClusterNode
) -> dict[str, Any]:
    work = folder / "work"
    run_git(
        folder, "clone", "--quiet", clone_url(through.url, repository), str(work), node=through.url
    )
    now = datetime.now(UTC).isoformat(timespec="microseconds")
    (work / "selfcheck.txt").write_text(f"{now} through {through.id}\n")
    run_git(work, "add", "selfcheck.txt")
    run_git(work, "commit", "--quiet", "--message", f"self-check {now}")
    oid = run_git(work, "rev-parse", "HEAD").stdout.strip()
    began = time.monotonic()
    pushed = run_git(work, "push", "origin", "HEAD:refs/heads/main", node=through.url)
    push_ms = (time.monotonic() - began) * 1000
    copied = clone_url(other.url, repository)
    run_git(
        folder, "clone", "--quiet", "--branch", "main", copied, str(folder / "copy"), node=other.url
    )
    got = run_git(folder / "copy", "rev-parse", "HEAD").stdout.strip()
    if got != oid:
        raise CommandError(
            f"pushed {oid} to {through.id}, but {other.id} served {got}: please report this"
        )
    run_git(folder / "copy", "fsck", "--strict", "--full", "--no-progress")
    remote = [
        line.removeprefix("remote:").strip()
        for line in pushed.stderr.splitlines()
        if line.startswith("remote:")
    ]
    return {"oid": oid, "push_ms": round(push_ms, 1), "remote": [line for line in remote if line]}


def git_environment(home: Path) -> dict[str, str]:
    """An environment for git without any user configuration."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    for name in (
        "XDG_CONFIG_HOME",
        "http_proxy",
        "https_proxy",
        "all_proxy",
        "HTTP_PROXY",
        "HTTPS_PROXY",
        "ALL_PROXY",
    ):
        kept.pop(name, None)
    who = {
        f"GIT_{role}_{what}": value
        for role in ("AUTHOR", "COMMITTER")
        for what, value in _IDENTITY.items()
    }
    return (
        kept
        | who
        | {"HOME": str(home), "GIT_CONFIG_NOSYSTEM": "1", "GIT_TERMINAL_PROMPT": "0", "LC_ALL": "C"}
    )


_IDENTITY = {"NAME": "gitquorum", "EMAIL": "selfcheck@gitquorum.invalid"}


def run_git(
    folder: Path,
    *arguments: str,
    node: str = "",
    headers: Mapping[str, str] | None = None,
    bare: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Runs git. If git connects to a node, pass that node's URL as ``node``, and any extra HTTP
    headers as ``headers``.

    Set ``bare`` if the folder is a bare repository: with ``safe.bareRepository=explicit``, git does
    not discover those."""
    sent = {**authorization(node), **(headers or {})} if node else {}
    given = [("http.extraHeader", f"{name}: {value}") for name, value in sent.items()]
    given += trust.git_settings(node) + proxy.git_settings(node)
    done = git.run(
        *arguments,
        options=("-c", "init.defaultBranch=main", "-c", "gc.auto=0"),
        folder=folder,
        environment={
            **git_environment(folder),
            **settings_environment(given, {}),
            **({"GIT_DIR": "."} if bare else {}),
        },
        timeout_s=GIT_TIMEOUT_S,
    )
    if done.returncode != 0:
        lines = [line for line in (done.stderr or done.stdout).strip().splitlines() if line.strip()]
        raise CommandError(
            f"git {arguments[0]} failed: {' | '.join(lines[-3:]) or 'no reason given'}"
        )
    return done
