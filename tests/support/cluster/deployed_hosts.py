"""Pushes to hosts that were set up as in the manual, and waits for their copies."""

from tests.containers.deploy_page import LAPTOP, PROJECT, USER, as_user
from tests.containers.hosts import Host
from tests.support.cluster.harness import Ran
from tests.support.waiting import wait

SERVERS = {"git1": "node-1", "git2": "node-2", "git3": "node-3"}
REPOSITORY = "ada/web"
PATIENCE_S = 180


def prepare_laptop(laptop: Host) -> None:
    """Gives the laptop a user with a repository."""
    laptop.run(f"useradd --create-home {USER}; install -d -o {USER} {PROJECT}")
    as_user(
        laptop,
        f"git config --global user.name {USER}; git config --global user.email {USER}@example.org",
    )
    as_user(
        laptop,
        "git init --initial-branch main; echo Hello > README.md; git add .; "
        "git commit --message Begin",
    )


def status(host: Host) -> dict:
    return host.run("gitquorum status --json").json()


def await_copies(hosts: dict[str, Host]) -> None:
    """Waits until every node is ready, and has a copy of the repository that is at least as new as
    the newest is now."""
    newest: list[int] = []

    def copied() -> bool:
        state = status(hosts["git2"])
        replicas = [
            replica
            for each in state["repositories"]
            if each["repo_id"] == REPOSITORY
            for replica in each["replicas"]
        ]
        versions = [replica["version"] or 0 for replica in replicas]
        newest.append(max(versions, default=0))
        return (
            state["ready"] and len(versions) == 3 and min(versions) >= next(filter(None, newest), 1)
        )

    wait(copied, PATIENCE_S, "all three hosts have the repository", pause_s=1)


def push(hosts: dict[str, Host], through: str, *, ok: bool = True) -> Ran:
    """Pushes a new commit to a branch of its own, and prints both as ``git ls-remote`` would."""
    script = f"""
        commit=$(git commit-tree -p main -m "$(cat /proc/sys/kernel/random/uuid)" main:)
        printf '%s\\t%s\\n' $commit refs/heads/pushed/$commit
        timeout 60 git push {hosts[through].url}/{REPOSITORY}.git $commit:refs/heads/pushed/$commit
    """
    return as_user(hosts[LAPTOP], script, ok=ok)
