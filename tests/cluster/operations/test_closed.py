"""Tests a cluster with access control, as created by ``gitquorum up``.
Commands work for the operator, but not anonymously."""

import re
from collections.abc import Iterator
from contextlib import closing

import pytest

from node.cli.client.errors import Exit
from node.cli.client.rest import acting_with
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home
from tests.support.cluster.harness import Cluster, Work, git
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("closed")]

CLOSED = {
    "GITQUORUM_ACCESS": "tokens",
    "GITQUORUM_DRILLS": "true",
    "GITQUORUM_ACCESS_MAX_AGE_S": "2",
    "LOGNAME": "ada",
}


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with closing(Cluster(tmp_path_factory.mktemp("closed"), "direct", settings=CLOSED)) as cluster:
        assert "your admin account is ada" in cluster.up().out
        yield cluster


@pytest.fixture
def closed(started: Cluster) -> Cluster:
    with acting_with(CredentialStore(Home(started.home))):
        started.heal()
    return started


@pytest.mark.slow
def test_commands_require_the_operators_credentials(closed: Cluster) -> None:
    closed.cli("selfcheck")
    assert closed.status()["ready"]
    for command in (
        "doctor",
        "verify",
        "dataloss",
        "repo list",
        "user list",
        "repair gitquorum/selfcheck --node 2",
    ):
        closed.cli(*command.split())
    rejoin = closed.cli("rejoin", "--node", "2", "--from", "node-1", ok=False)
    assert "has lost nothing" in rejoin.err
    drilled = closed.cli(
        "drill",
        "--yes",
        "--only",
        "partition",
        "--rounds",
        "1",
        "--hold",
        "2",
        ok=False,
        timeout_s=240,
    )
    assert "acknowledged pushes: all on every node" in drilled.out

    folder = closed.folder / "nobody"
    folder.mkdir()
    for command in (
        "repo show gitquorum/selfcheck",
        "repo create ada/new",
        "user add eve",
        "tx show x",
        "access export",
    ):
        refused = closed.cli("-C", str(folder), *command.split(), "--node", closed.url(1), ok=False)
        assert refused.code in (Exit.FAILED, Exit.NOT_FOUND), refused.said
        assert "Traceback" not in refused.err
    assert git("ls-remote", closed.url(1, "gitquorum/selfcheck"), cwd=folder, ok=False).code != 0


@pytest.mark.slow
def test_the_folder_of_a_single_node_grants_operator_access(closed: Cluster) -> None:
    """A container has access only to the folder of its own node."""
    one = ("-C", str(closed.home / "node-2"))
    assert "Username: carol" in closed.cli(*one, "user", "add", "carol", "--admin").out
    assert closed.cli(*one, "status", "--json").json()["ready"]
    closed.cli(*one, "verify")
    refused = closed.cli(*one, "kill", "1", ok=False)
    assert refused.code == Exit.USAGE
    assert "is the folder of one node" in refused.err


@pytest.mark.long
@pytest.mark.slow
def test_git_discards_a_stored_password_only_if_the_password_is_wrong(closed: Cluster) -> None:
    store = closed.folder / "passwords"
    url = closed.url(1, "ada/web")
    helper = ("-c", "credential.helper=", "-c", f"credential.helper=store --file={store}")
    closed.cli("repo", "create", "ada/web")
    token = re.findall(r"gqt_\S+", closed.cli("user", "add", "bob").said)[0]
    closed.cli("repo", "grant", "ada/web", "bob", "write")
    closed.cli("repo", "edit", "ada/web", "--public")
    address = closed.url(1).removeprefix("http://")

    work = Work.init(closed.folder / "work")
    work.commit("first")
    refused = work.git("push", url, "HEAD:main", ok=False)
    assert "could not read Username" in refused.err, (
        "a public repository takes no pushes from strangers"
    )

    store.write_text(f"http://bob:wrong@{address}\n")
    assert "Authentication failed" in work.git(*helper, "push", url, "HEAD:main", ok=False).err
    assert "wrong" not in store.read_text()

    store.write_text(f"http://bob:{token}@{address}\n")
    work.git(*helper, "push", url, "HEAD:main")
    assert git("ls-remote", url, cwd=closed.folder).out, "everybody may read it"

    closed.kill(2, 3)
    wait(
        lambda: "503" in work.git(*helper, "push", url, "HEAD:other", ok=False).err,
        60,
        "node 1 knows no rights any more",
        1.0,
    )
    assert token in store.read_text()
    closed.start(2, 3)
    wait(
        lambda: work.git(*helper, "push", url, "HEAD:other", ok=False).code == 0,
        60,
        "it is accepted again",
        0.5,
    )


@pytest.mark.long
@pytest.mark.slow
def test_operator_can_mirror_a_repository_from_an_isolated_node(closed: Cluster) -> None:
    """Mirroring works after the node's cached permissions expire.
    Plain git fails, as it sends a password only after a 401."""
    closed.cli("repo", "create", "ada/app")
    work = Work.init(closed.folder / "app")
    copy = closed.folder / "app.git"
    work.commit("first")
    password = closed.cli("token", "operator").out.strip()
    address = closed.url(1, "ada/app").replace("://", f"://x:{password}@")
    work.git("push", address, "HEAD:main")
    assert "mirrored ada/app" in closed.cli("repo", "export", "ada/app", str(copy)).out

    closed.cli("repo", "create", "ada/other")
    other = closed.cli("repo", "export", "ada/other", str(copy), ok=False)
    assert "is not a mirror of ada/other" in other.err, "it would remove all that is there"

    second = work.commit("second")
    work.git("push", address, "HEAD:main")
    closed.kill(2)
    closed.kill(3)

    def unknown() -> bool:
        return (
            "cannot confirm access rights"
            in git("ls-remote", closed.url(1, "ada/app"), cwd=closed.folder, ok=False).err
        )

    wait(unknown, 60, "node-1 no longer knows who may do what", 0.5)
    one = ("repo", "export", "ada/app", str(copy), "--node", "1")
    assert closed.cli(*one, ok=False).code == Exit.FAILED
    assert "updated ada/app" in closed.cli(*one, "--local").out
    assert git("rev-parse", "main", cwd=copy).out.strip() == second
