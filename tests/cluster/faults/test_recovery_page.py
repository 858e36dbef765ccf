"""Simulates each failure that has an ``sh`` block in docs/run, and then runs the documented
commands verbatim.

``tests/containers/`` follows the blocks that name their machines.
"""

import json
import os
import re
import shutil
import sys
from contextlib import closing
from pathlib import Path

import pytest

from node.cli.command.output import Output
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import FOLDER, Home
from tests import ROOT
from tests.support.cluster.harness import UP_TIMEOUT_S, free_port_range
from tests.support.transcript import GITCONFIG, Shell
from tests.support.waiting import wait

PAGES = list(ROOT.glob("docs/run/*.md"))
SECTIONS = {
    section.partition("\n")[0]: [line for block in blocks for line in block.splitlines()]
    for section in re.split(r"\n#{2,3} ", "".join(page.read_text() for page in PAGES))
    if (blocks := re.findall(r"^```sh\n(?!# On )(.*?)^```", section, re.MULTILINE | re.DOTALL))
}


class Operator:
    """An operator with a shell on the machine of a local cluster."""

    def __init__(self, folder):
        self.folder = folder
        self.home = folder / FOLDER
        self.port = free_port_range(6)
        (folder / ".gitconfig").write_text(GITCONFIG)
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        environment = {
            "PATH": path,
            "LC_ALL": "C.UTF-8",
            "HOME": str(folder),
            "LOGNAME": "ada",
            "GIT_CONFIG_NOSYSTEM": "1",
        }
        self._shell = Shell(folder, environment | {"GITQUORUM_BROKER": "direct", "COLUMNS": "200"})

    def close(self):
        self._shell.close()
        down(Home(self.home), Output(as_json=True))

    def run(self, command, codes=(0,)):
        command = re.sub(r":300(\d)/", lambda port: f":{self.port + int(port[1]) - 1}/", command)
        ended = self._shell.run(command.replace("/backup/git", "backup"), UP_TIMEOUT_S)
        assert ended.code in codes, f"$ {command}\n{ended.output}"
        return ended

    def follow(self, title):
        for line in SECTIONS[title]:
            self.run(line, (0, 1) if line == "gitquorum dataloss" else (0,))

    def set_up(self, options):
        self.run(f'gitquorum up --base-port {self.port} {options} && eval "$(gitquorum env)"')
        self.run("git init -q -b main work && git -C work commit -q --allow-empty -m first")

    def create(self, name, options=""):
        self.run(
            f"gitquorum repo create {name} {options} --yes && git -C work push -q "
            f"http://127.0.0.1:3001/{name}.git main"
        )

    def lose_disks(self, *nodes):
        for node in nodes:
            self.run(f"gitquorum kill {node}")
            shutil.rmtree(self.home / node / "data")
            (self.home / node / "data").mkdir()

    def doctor_says(self, words):
        wait(
            lambda: words in self.run("gitquorum doctor", (0, 1)).output,
            60,
            f"doctor says: {words}",
            2,
        )

    def is_healthy(self, name="acme/web", ref="main"):
        wait(
            lambda: self.run("gitquorum doctor", (0, 1)).code == 0, 60, "doctor finds no problem", 2
        )
        self.run(f"git ls-remote --exit-code http://127.0.0.1:3001/{name}.git {ref}")


@pytest.fixture
def operator(tmp_path):
    with closing(Operator(tmp_path)) as operator:
        yield operator


def test_every_documented_recovery_procedure_has_a_test():
    assert set(SECTIONS) == set(re.findall(r'\.follow\("([^"]+)"', Path(__file__).read_text()))


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
def test_recovery_from_lost_disks_and_machines(operator):
    operator.set_up("")
    operator.create("acme/web")
    operator.lose_disks("node-3")
    operator.run("gitquorum start node-3")
    operator.is_healthy()

    operator.lose_disks("node-2", "node-3")
    operator.run("gitquorum start node-2; gitquorum start node-3", (1, 4))
    operator.doctor_says("--accept-loss")
    operator.follow("A majority of disks is lost")
    operator.is_healthy()

    operator.run("gitquorum kill node-2 && gitquorum kill node-3 && rm -r .gitquorum/node-[23]")
    operator.run("gitquorum node replace node-2 node-3 --yes")
    operator.follow("A majority of disks is lost")
    operator.is_healthy()


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
def test_recovery_from_empty_volumes_and_from_backups(operator):
    operator.set_up("")
    operator.create("acme/web")
    operator.run("gitquorum backup backup && gitquorum repo delete acme/web --permanent --yes")
    operator.run("git -C work commit -q --amend --allow-empty -m unrelated")
    operator.create("acme/web")
    operator.follow("Restore one repository")
    operator.is_healthy("acme/web-restored")

    operator.run("gitquorum down && for n in 1 2 3; do mv .gitquorum/node-$n/data volume-$n; done")
    operator.run("gitquorum up", (1, 4))
    operator.doctor_says("the data directories of all nodes are empty")
    mount = (
        "for n in 1 2 3; do rm -r .gitquorum/node-$n/data; mv volume-$n .gitquorum/node-$n/data; "
        "done"
    )
    operator.run(f"gitquorum down && {mount} && gitquorum up")
    operator.is_healthy("acme/web-restored")

    operator.run("gitquorum down && cp -a .gitquorum/node-1/data old")
    operator.lose_disks("node-1", "node-2", "node-3")
    operator.follow("All data is lost")
    operator.is_healthy()

    operator.run(
        "gitquorum kill node-1 && rm -r .gitquorum/node-1/data && mv old .gitquorum/node-1/data"
    )
    operator.run("gitquorum start node-1", (0, 1, 4))
    operator.doctor_says("the nodes belong to different clusters")
    operator.run("gitquorum verify", (1,))
    operator.follow("Two clusters were founded")
    operator.is_healthy()
    operator.doctor_says(".former")
    operator.follow("Data that was kept aside")
    operator.run(
        "gitquorum repo import .gitquorum/node-1/data/.former/*/acme/web.git acme/web-former"
    )
    operator.is_healthy("acme/web-former")


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.slow
def test_recovery_from_lost_voters(operator):
    def create_on(*voters):
        for number in range(40):
            name = f"acme/web-{number}"
            operator.create(name)
            if set(voters) <= set(
                json.loads(operator.run(f"gitquorum repo where {name} --json").output)["voters"]
            ):
                return name
        pytest.fail(f"no repository has the voters {voters}")

    operator.set_up("--nodes 5")
    name = create_on("node-4", "node-5")
    operator.run("gitquorum kill node-4 && gitquorum kill node-5 && rm -r .gitquorum/node-[45]")
    operator.doctor_says("node drain node-4")
    operator.follow("A repository has lost most of its voters")
    operator.is_healthy(name)


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.slow
def test_recovery_from_one_lost_machine(operator):
    operator.set_up("--nodes 4")
    operator.create("acme/web")
    operator.run("gitquorum kill node-4")
    operator.follow("Without a new machine")
    operator.is_healthy()


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
def test_recovery_from_lost_regions(operator):
    def copies(name):
        return len(list(operator.home.glob(f"node-*/data/acme/{name}.git/objects/pack/*.pack")))

    operator.set_up("--regions us:3,eu:1,asia:1 --delay 1ms")
    operator.create("acme/web")
    operator.create("acme/far", "--home asia")
    wait(lambda: (copies("web"), copies("far")) == (5, 3), 60, "every region has its read replicas")
    operator.run("gitquorum kill node-5 && rm -r .gitquorum/node-5")
    operator.doctor_says("node drain node-5")
    operator.follow("A region is lost")
    operator.run("git ls-remote --exit-code http://127.0.0.1:3001/acme/far.git main")

    operator.run("for n in 1 2 3; do gitquorum kill node-$n; done")
    operator.follow("The home region is lost")
    assert "acme/web" in "".join(
        path.read_text() for path in (operator.folder / "saved/backups").iterdir()
    )
    operator.run("gitquorum backup verify saved")
