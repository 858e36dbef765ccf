"""A push deletes a conflict ref, or a copy of a conflict ref, only if the push names that ref
explicitly."""

import json
import shlex

import pytest

from tests.support.cluster.harness import free_port_range
from tests.support.in_process.insides import replicas
from tests.support.in_process.outposts import MAIN, WEB, Clone, world
from tests.support.in_process.runtime import A
from tests.support.in_process.ssh_port import ssh_port
from tests.support.in_process.terminal import Terminal
from tests.support.values.ssh import need, ssh_command


async def conflict(w, ada, bob, branch="main"):
    """Moves the branch both at home and at the outpost. Returns the conflict ref and its value."""
    with w.paused():
        await ada.commit(f"us-{branch}")
        theirs = await bob.commit(f"eu-{branch}")
        await ada.push(f"HEAD:refs/heads/{branch}")
        await bob.push(f"HEAD:refs/heads/{branch}")
    name = f"refs/conflicts/eu/heads/{branch}/{theirs[:10]}"
    assert (await w.equal())[name] == theirs
    return name, theirs


async def mirror_of(clone, name):
    await clone.git("clone", "--mirror", clone.url, f"../{name}")
    return Clone(clone.path.parent / name, clone.url)


def refs_of(w, name):
    return {
        ref: each.oid
        for ref, each in replicas(w.cluster[A].runtime).peek(name).register.refs.items()
    }


@pytest.mark.long
async def test_conflict_refs_survive_mirror_pushes_and_imports_but_can_be_deleted_by_name(
    tmp_path, capsys
):
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        shell = Terminal(w.site.url(A), w.tokens["ada"], tmp_path, capsys)
        lacking = await mirror_of(ada, "lacking")
        kept, theirs = await conflict(w, ada, bob)
        having = await mirror_of(ada, "having")
        before = w.refs()

        await lacking.git("fetch", str(ada.path), "main:main", "main:new")
        await lacking.git("push", "--mirror", "--atomic")
        assert await w.equal() == before | {"refs/heads/new": before[MAIN]}
        await ada.git(
            "push",
            "--prune",
            bob.url,
            "refs/heads/*:refs/heads/*",
            "refs/conflicts/*:refs/conflicts/*",
        )
        assert await w.equal() == before
        version = w.register().position.version
        await having.git("push", "--mirror", "--atomic")
        assert w.register().position.version == version

        copy = kept.replace("conflicts", "recovered")
        await shell.run(f"repo import {shell.remote(WEB)} acme/imported")
        await w.site.create("acme/copy")
        assert (
            "stored below refs/recovered/"
            in (await having.git("push", "--mirror", shell.remote("acme/copy"))).err
        )
        for mirror in (having, lacking, having):
            await mirror.git("push", "--mirror", shell.remote("acme/copy"))
        assert (
            refs_of(w, "acme/copy")
            == refs_of(w, "acme/imported")
            == {MAIN: before[MAIN], copy: theirs}
        )
        await ada.git("push", shell.remote("acme/copy"), f":{copy}", "main:refs/recovered/mine")
        assert refs_of(w, "acme/copy").keys() == {MAIN, "refs/recovered/mine"}
        await having.git("push", "--mirror", shell.remote("acme/copy"))
        assert refs_of(w, "acme/copy").keys() == {MAIN, copy}, (
            "a ref that a user has named is pruned as usual"
        )

        job = json.loads(
            (await shell.run(f"token create job --repo {WEB} --refs 'ci/*' --json")).out
        )["token"]
        assert (
            "limited to"
            in (await ada.git("push", shell.remote(WEB, job), f":{kept}", ok=False)).err
        )
        await bob.push(f":{kept}")
        assert (await w.equal()).keys() == {MAIN}
        assert "deleting a non-existent ref" in await ada.push(f":{kept}")
        assert (
            "limited to"
            in (await having.git("push", "--mirror", shell.remote(WEB, job), ok=False)).err
        )

        with w.paused():
            await bob.push("HEAD:refs/heads/refused")
            await w.site.edit({"bob": {"disabled": True}})
        await w.equal()
        (refused,) = json.loads((await shell.run(f"repo conflicts {WEB} --json")).out)["conflicts"]
        for command in refused["commands"]:
            await ada.git(*shlex.split(command)[1:])
        assert await w.equal() == {MAIN: before[MAIN], "refs/heads/refused": theirs}


@pytest.mark.slow
@pytest.mark.long
async def test_a_mirror_push_over_ssh_keeps_conflicts(tmp_path):
    need("ssh")
    async with world(
        tmp_path, ssh_port=free_port_range(1), ssh_host_keys=tmp_path / "ssh.key"
    ) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        bob = await w.clone("bob", w.leader())
        lacking = await mirror_of(ada, "lacking")
        kept, _ = await conflict(w, ada, bob)
        having = await mirror_of(ada, "having")
        before = w.refs()
        w.site.outsider = A
        await lacking.git("fetch", str(ada.path), "main:main")
        async with ssh_port(w.site) as base:
            await w.site.edit({"acme": {"members": {"ada": "write"}}})
            for mirror in (lacking, having):
                await mirror.git(
                    "push", "--mirror", f"{base}/{WEB}.git", GIT_SSH_COMMAND=ssh_command(tmp_path)
                )
                assert w.refs() == before
            await ada.git(
                "push", f"{base}/{WEB}.git", f":{kept}", GIT_SSH_COMMAND=ssh_command(tmp_path)
            )
        assert (await w.equal()).keys() == {MAIN}
