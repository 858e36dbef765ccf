"""The cluster returns to an older state, so that Gitea has the only copy of the newest pushes.
The mirror must pause, and the manual's commands must bring those pushes back."""

import shutil
import time

from tests.longruns.mirrors.project import MAIN, Project
from tests.longruns.mirrors.states import QUIET_S, TOPIC
from tests.longruns.mirrors.world import World
from tests.support.cluster.harness import run

RESUME = "gitquorum push-mirror resume github"


class Loss:
    def __init__(self, world: World, part: str) -> None:
        self.world = world
        self.project = project = Project(world, part)
        self.saved = world.client.new_folder() / "saved"
        project.begin()
        project.mirror(world.gitea, target=f"{project.owner}/{{name}}", repos=f"{project.owner}/*")
        self._old_tip = project.work.tip()
        self._newest: dict[str, str] = {}

    def push_newer(self) -> None:
        """Makes the pushes that the cluster will lose."""
        project = self.project
        project.push(f"main:{TOPIC}", large=True)
        project.work.git("tag", "--message", "One", "v1")
        project.push("v1", large=True)
        self.world.here.await_current()
        self._newest = self.world.here.refs(project.name)

    def recover(self) -> None:
        world, project = self.world, self.project
        here = world.here
        assert here.refs(project.name) == {MAIN: self._old_tip}, "the cluster has lost nothing"
        here.await_problem("paused", RESUME)

        meanwhile = {"refs/heads/meanwhile": self._old_tip}
        project.work.git("push", "origin", f"{self._old_tip}:refs/heads/meanwhile")
        time.sleep(QUIET_S)
        assert world.gitea.refs(project.name) == self._newest

        fetch, resume = project.manual("run/recovery.md", "Get pushes back from a mirror")
        world.client.shell(fetch, world.client.new_folder())
        here.cli(resume.removeprefix("gitquorum "))
        project.assert_equal(world.gitea)
        assert here.refs(project.name) == self._newest | meanwhile
        project.await_ref(world.gitea, MAIN, project.push())


def erased(world: World) -> str:
    here = world.here
    loss = Loss(world, "erased")
    name = loss.project.name
    here.cli(f"backup {loss.saved}")
    loss.push_newer()

    here.cli(f"repo delete {name} --permanent --yes")
    here.cli(f"restore {loss.saved} --only {name}")
    loss.recover()
    return "the restored repository paused, and got its newest pushes back from Gitea"


def rollback(world: World) -> str:
    here = world.here
    loss = Loss(world, "rollback")
    loss.saved.mkdir()
    here.cli("down")
    for node in here.nodes:
        run(["cp", "-a", str(node.data), node.id], {}, loss.saved)
    here.cli("up")
    loss.push_newer()

    here.cli("down")
    for node in here.nodes:
        shutil.rmtree(node.data)
        run(["cp", "-a", node.id, str(node.data)], {}, loss.saved)
    here.cli("up")
    loss.recover()
    return "the mirror paused by itself, and the newest pushes came back from Gitea"


def restore(world: World) -> str:
    here = world.here
    loss = Loss(world, "restore")
    here.cli(f"backup {loss.saved}")
    loss.push_newer()

    here.cli("down")
    connections = world.proxy.connections
    blocks = loss.project.manual("run/recovery.md", "All data is lost")
    *steps, take_over = next(each for each in blocks if "--found" in each).splitlines()
    for step in steps:
        line = step.partition("#")[0].replace("/backup/git", str(loss.saved))
        here.cli(line.removeprefix("gitquorum "))
    here.await_problem("held", take_over, doctor="note")
    assert take_over in here.cli(RESUME.removeprefix("gitquorum "), code=2).err

    here.cli(take_over.removeprefix("gitquorum "), stdin="y\n")
    here.await_problem("paused", RESUME)
    assert world.proxy.connections == connections, "the new cluster has contacted the target"
    loss.recover()
    return "a new cluster held the mirror, then paused it, and got the newest pushes back"
