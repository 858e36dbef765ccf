"""The states of a running cluster's mirror. Each must be named with its cure, and lose nothing."""

import time

from tests.longruns.mirrors.project import MAIN, Project
from tests.longruns.mirrors.world import World

TOPIC = "refs/heads/topic"
QUIET_S = 4.0
"""Several times as long as a mirror needs to begin an update."""


def conflict(world: World) -> str:
    here, gitea = world.here, world.gitea
    project = Project(world, "conflict")
    project.begin()
    project.mirror(gitea)
    *_, merge, overwrite = project.manual("use/mirrors.md", "Somebody has pushed to the target")

    def diverge(file: str) -> str:
        stranger = world.client.clone(gitea.url(project.name))
        foreign = stranger.add(file)
        stranger.git("push")
        project.await_ref(gitea, TOPIC, project.push(f"main:{TOPIC}"))
        here.await_problem("conflict", f"gitquorum push-mirror overwrite github {project.name}")
        assert gitea.refs(project.name)[MAIN] == foreign
        return foreign

    foreign = diverge("theirs")
    world.client.shell(merge, project.work.path)
    project.work.git("merge-base", "--is-ancestor", foreign, "main")
    project.assert_equal(gitea)

    foreign = diverge("unwanted")
    command, *printed = overwrite.splitlines()
    said = here.cli(command.removeprefix("$ gitquorum ")).said
    assert f"{MAIN}: discards {foreign}" in said, said
    assert printed[-1] in said, said
    project.assert_equal(gitea)
    return "a foreign commit stayed while another branch went on; both cures worked"


def protected(world: World) -> str:
    gitea = world.gitea
    project = Project(world, "protected")
    project.begin()
    project.mirror(gitea)
    before = project.work.tip()

    rules = f"/repos/{project.name}/branch_protections"
    gitea.call("POST", rules, rule_name="main", enable_push=False)
    project.await_ref(gitea, TOPIC, project.push(f"main:{TOPIC}"))
    world.here.await_problem("refs-refused", "branch protection")
    project.await_ref(gitea, TOPIC, project.push(f"main:{TOPIC}", large=True))
    assert gitea.refs(project.name)[MAIN] == before

    gitea.call("DELETE", f"{rules}/main")
    world.here.cli("push-mirror retry github")
    project.assert_equal(gitea)
    return "another branch went on, and the protected one followed once it was allowed"


def revoked_token(world: World) -> str:
    here, gitea = world.here, world.gitea
    project = Project(world, "token")
    project.begin()
    project.mirror(gitea, label="revoked")

    gitea.revoke("revoked")
    project.push(large=True)
    here.await_problem("token-refused", "gitquorum push-mirror token github")
    here.cli("push-mirror token github", stdin=project.token(gitea))
    project.assert_equal(gitea)
    return "the mirror caught up with a new token"


def mutual(world: World) -> str:
    here, there = world.here, world.there
    project = Project(world, "mutual")
    name = project.name
    project.begin()
    project.mirror(there, "other", label="mutual")
    there.cli(
        f"push-mirror add other {here.url(name)} --repos {name}",
        stdin=project.token(here, "mutual"),
    )

    def assert_settled() -> None:
        there.await_current()
        project.assert_equal(there)
        time.sleep(QUIET_S / 2)
        before = (here.updates(), there.updates())
        time.sleep(QUIET_S)
        assert (here.updates(), there.updates()) == before, "the requests do not end"

    theirs = world.client.clone(there.url(name))
    theirs.git("checkout", "-b", "topic")
    for number in range(3):
        project.push(large=not number)
        theirs.add("theirs" if number else "theirs.psd")
        theirs.git("push", "origin", "topic")
    project.work.files |= theirs.files
    project.await_ref(here, TOPIC, theirs.tip())
    assert_settled()

    # Without their tokens, neither side can send its push before the other has its own.
    for site in (here, there):
        site.revoke("mutual")
    theirs.git("checkout", "main")
    theirs.git("pull")
    tips = {here: project.push(), there: theirs.add("theirs")}
    theirs.git("push")
    for site, other in ((here, there), (there, here)):
        site.await_problem("token-refused", "gitquorum push-mirror token other")
        site.cli("push-mirror token other", stdin=project.token(other), code=1)
        site.await_problem("conflict", f"gitquorum push-mirror overwrite other {name}")
    assert {site: site.refs(name)[MAIN] for site in tips} == tips

    project.work.git("pull", "--no-rebase", there.url(name), "main")
    project.work.git("push")
    assert_settled()
    return "both sides got each other's pushes, the requests ended, and both named a conflict"


def rename(world: World) -> str:
    here, there, gitea = world.here, world.there, world.gitea
    project = Project(world, "rename")
    old = project.name
    project.begin()
    project.mirror(gitea, target=f"{project.owner}/{{name}}")
    project.mirror(there, "fixed")
    before = gitea.refs(old)

    project.name = f"{project.owner}/shop"
    here.cli(f"repo rename {old} {project.name}")
    project.push(large=True)
    here.await_problem("target-absent", f"{gitea.url(project.name)} does not exist")
    assert gitea.refs(old) == before

    gitea.call("PATCH", f"/repos/{old}", name="shop")
    project.assert_equal(gitea)
    assert world.client.content(there.url(old)) == world.client.content(here.url(project.name))
    return "a fixed URL followed at once, and one with {name} once its target was renamed"


def transfer(world: World) -> str:
    here, there, gitea = world.here, world.there, world.gitea
    project = Project(world, "transfer")
    old = project.name
    project.begin()
    project.mirror(gitea, "owners", target=f"{project.owner}/{{name}}", repos=f"{project.owner}/*")
    bob = here.cli("user add bob --json").json()["token"]
    here.cli(f"repo grant {old} bob admin")
    line = f"push-mirror add bobs {there.url(old)} --repos {old}"
    here.cli(line, stdin=project.token(there), token=bob)
    for owner in ("sales", "legal"):
        here.add_owner(owner)

    stopped = {gitea: gitea.refs(old)}
    here.cli(f"repo rename {old} sales/web --keep-access")
    project.await_ref(there, MAIN, project.push(large=True))
    here.await_current()

    stopped[there] = there.refs(old)
    said = here.cli("repo rename sales/web legal/web --yes").said
    assert "bobs" in said, said
    assert [each["name"] for each in here.mirrors()] == ["owners"]
    project.push()
    time.sleep(QUIET_S)
    assert {host: host.refs(old) for host in stopped} == stopped
    project.name = "legal/web"
    project.assert_equal()
    here.await_healthy()
    return "only a mirror that was kept sent later pushes, and the targets kept what they had"


def rotation(world: World) -> str:
    here, gitea = world.here, world.gitea
    project = Project(world, "rotation")
    project.begin()
    project.mirror(gitea)
    key = here.nodes[0].folder / "hook.key"
    old = key.read_bytes()

    for step in ("hook rotate", "hook rotate --finish"):
        here.cli(step)
        project.await_ref(gitea, MAIN, project.push(large=True))
    assert key.read_bytes() != old
    for node in here.nodes:
        assert not here.call("GET", "/-/push-mirrors/github", node)["problems"]
    here.await_healthy()
    project.assert_equal(gitea)
    return "the token worked during the rotation, and without the old key"


def sha256(world: World) -> str:
    here, there = world.here, world.there
    project = Project(world, "sha256", "sha256")
    name = project.name
    project.begin()
    project.mirror(there, "other")
    project.work.git("tag", "--message", "One", "v1")
    tip = project.push("v1", f"main:{TOPIC}", large=True)
    assert len(tip) == 64
    project.await_ref(there, TOPIC, tip)
    project.push(f":{TOPIC}")
    project.assert_equal(there)

    there.cli(f"repo delete {name} --permanent --yes")
    there.cli(f"repo create {name} --object-format sha1")
    project.push()
    here.await_problem("refs-refused", "the repository has the object format sha1")
    there.cli(f"repo delete {name} --permanent --yes")
    there.cli(f"repo create {name} --object-format sha256")
    here.cli("push-mirror retry other")
    project.assert_equal(there)
    return "the refs and files arrived, also after the target had been created in the wrong format"
