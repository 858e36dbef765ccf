"""Tests ``gitquorum setup`` with real nodes, each on a machine of its own (``service_machine.py``)."""

import shlex
from contextlib import ExitStack, closing

import pytest

from tests.support.cluster.harness import git
from tests.support.cluster.service_machine import UID, ServiceMachine
from tests.support.fakes.command_cluster import base_port


@pytest.fixture
def machines():
    """Three machines on their own loopback addresses, and a user's laptop."""
    port = base_port(2)
    with ExitStack() as stack:
        yield [stack.enter_context(closing(ServiceMachine(f"https://127.0.0.{number}:{port}"))) for number in (1, 2, 3, 4)]


def printed(text: str, start: str) -> list[str]:
    """Returns the arguments of the printed command that begins with ``start``."""
    (line,) = (line for line in text.splitlines() if line.strip().startswith(start))
    return shlex.split(line)[1:]


def push(laptop: ServiceMachine, url: str, message: str) -> str:
    settings = {"GIT_CONFIG_GLOBAL": str(laptop.home / ".gitconfig")}
    git("commit", "--allow-empty", "--message", message, cwd=laptop.home / "web")
    return git("push", f"{url}/ada/web.git", "HEAD:main", cwd=laptop.home / "web", **settings).err


def test_the_printed_commands_grow_a_cluster_that_survives_the_loss_of_its_first_machine(machines) -> None:
    first, second, third, laptop = machines
    ssh_port = str(int(first.url.rpartition(":")[2]) + 1)
    founded = first.run("setup", "--url", first.url, "--admin", "ada", "--ssh-port", ssh_port)
    assert founded.code == 0, founded.err
    (token,) = printed(founded.out, "Token:")
    wrong = laptop.run("login", first.url, "--ca-fingerprint", "sha256:" + "0" * 64, stdin=token)
    assert (wrong.code, "has another fingerprint" in wrong.err, list(laptop.home.iterdir())) == (1, True, [])
    assert laptop.run(*printed(founded.out, "gitquorum login"), stdin=token).code == 0
    assert laptop.run(*printed(founded.out, "gitquorum repo create")).code == 0
    git(*printed(founded.out, "git clone"), cwd=laptop.home, GIT_CONFIG_GLOBAL=str(laptop.home / ".gitconfig"))
    assert "committed on 1/1" in push(laptop, first.url, "alone")

    invited = [first.run("node", "add", f"node-{n}", "--url", each.url).out for n, each in ((2, second), (3, third))]
    before = second.files()
    assert second.run(*printed(invited[0], "gitquorum setup"), "--dry-run").code == 0
    assert second.files() == before
    joined = second.run(*printed(invited[0], "gitquorum setup"), "--json").json
    assert (joined["ssh_url"], joined["token"], joined["notes"]) == (f"ssh://git@127.0.0.2:{ssh_port}/ada/web.git", None, [])
    last = third.run("setup", "--join", "-", stdin=invited[1])
    assert last.code == 0, last.err
    print(founded.err, founded.out, last.err, last.out)  # noqa: T201

    assert "--join differs" in second.run(*printed(invited[1], "gitquorum setup")).err
    assert first.run("setup", "--json").json["token"] is None
    assert third.run("renew-certificate").code == third.run("ssh", "rotate", "--yes").code == third.run("audit").code == 0
    for machine in (first, second, third):
        assert {path.lstat().st_uid for path in (machine.folder, *machine.folder.glob("*"))} == {UID}
    assert len({(each.folder / name).read_bytes() for each in machines[:3] for name in ("key.pem", "tls.pem")}) == 6
    assert [node["repositories"] for node in third.run("node", "list", "--json").json["nodes"]] == [2, 2, 2]
    assert laptop.run(*printed(last.out, "gitquorum login"), stdin=token).code == 0

    first.kill()
    assert "committed on 2/3" in push(laptop, third.url, "without the first machine")
    assert laptop.run("repo", "create", "ada/second").code == 0
