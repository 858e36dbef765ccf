"""Tests gitquorum's features on SHA-256 repositories, with stock git and real nodes in one
process."""

import asyncio
import hashlib
import json
import os
import random
import re
import shlex
from base64 import b64encode
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from node.cli.client.sending.local import LocalRepository
from node.cli.diagnose import selfcheck
from node.cluster.housekeeping import obsolete_packs, pack_scheduler
from node.cluster.replica import syncer
from node.common.commit_graph import is_sound
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.layout import config_of
from node.storage.git.packs import repacker
from node.storage.git.packs.multi_pack_index import bitmap_of, named_in_index
from tests.support.asgi import ask
from tests.support.cluster.harness import Work, git
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.insides import replicas
from tests.support.in_process.moves import node_ids
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.outposts import world
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.ssh import need
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET, URL

WEB = "acme/web"
ZERO = "0" * 64
LARGE_FILE = b"a large file"
LARGE_SHA256 = hashlib.sha256(LARGE_FILE).hexdigest()
POINTER = (
    f"version https://git-lfs.github.com/spec/v1\noid sha256:{LARGE_SHA256}\n"
    f"size {len(LARGE_FILE)}\n"
)
HOOK = """#!/bin/sh
while read old new ref; do echo "hook: $old $(git cat-file -t $new)"; done
"""
CURRENT_GIT = Path(__file__).parents[3] / ".venv/git/bin/git"


async def run_git(folder, *arguments, ok=True):
    return await asyncio.to_thread(git, *arguments, cwd=folder, ok=ok)


def new_work(path, object_format="sha256"):
    git("init", "--quiet", f"--object-format={object_format}", str(path), cwd=path.parent)
    work = Work(path)
    work.commit("first")
    return work


async def cloned_tip(remote, folder):
    await run_git(folder.parent, "clone", "--bare", remote, str(folder))
    return Work(folder).tip()


def prepare_client(folder, name):
    """Creates a SHA-256 client repository, which ``WebSite.create`` and ``WebSite.commit`` then
    push from."""
    git(
        "init",
        "--quiet",
        "--bare",
        "--object-format=sha256",
        str(folder / "clients" / name),
        cwd=folder,
    )


@pytest.fixture
def _quick_maintenance(monkeypatch):
    for module, name in ((syncer, "SYNC_DELAY_S"), (pack_scheduler, "TICK_S")):
        monkeypatch.setattr(module, name, 0.05)
    monkeypatch.setattr(obsolete_packs, "BITMAP_LATER_S", 0.05)
    monkeypatch.setattr(repacker, "NICE", 0)
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.05)


@pytest.mark.usefixtures("_quick_maintenance")
async def test_a_sha256_repository_supports_pushes_reads_edits_and_maintenance(tmp_path, capsys):
    hook = tmp_path / "hook"
    hook.write_text(HOOK)
    hook.chmod(0o700)
    settings = {
        "pre_receive": hook,
        "hook_targets": (TARGET,),
        "bundle_bytes_min": 1,
        "bitmap_objects": 1,
        "join_packs": 3,
    }
    async with (
        forwarding_site(tmp_path, (A,), replicas=1, **settings) as here,
        terminal(here, capsys) as shell,
    ):
        work = new_work(tmp_path / "work")
        remote = shell.remote(WEB)
        taken = here.cluster.receiver.taken
        first = work.tip()
        folder = here.cluster[A].store.path(WEB)
        await shell.run(f"hook add native {URL} --repos '*'")
        await shell.run(f"hook add ci {URL} --repos '*' --format github")
        await shell.run(f"repo create {WEB}")

        # The first push determines the format. Hooks and history show the null ID as 64 zeros.
        assert f"hook: {ZERO} commit" in (await run_git(work.path, "push", remote, "main")).err
        shown = (await shell.rest("GET", f"/repos/{WEB}")).body
        assert shown["object_format"] == "sha256"
        assert shown["object_format_fixed"] is True
        await until(
            lambda: (
                sum(f'"before":"{ZERO}","after":"{first}"'.encode() in each.body for each in taken)
                == 2
            ),
            30,
            0.02,
        )
        response = await shell.rest("GET", f"/repos/{WEB}/history")
        assert response.body["changes"][-1]["requests"][0]["updates"][0]["old"] == ZERO

        # This push has a streamed pack, a delta against a stored object, an annotated tag and a
        # pointer.
        (work.path / "noise").write_bytes(random.randbytes(100_000))
        (work.path / "large").write_text(POINTER)
        (work.path / "file").write_text((work.path / "file").read_text() + "more\n")
        work.git("add", ".")
        work.git("commit", "-qm", "second")
        work.git("tag", "-m", "v1", "v1")
        pushing = (remote, "main", "v1", "main:topic")
        assert "large file" in (await run_git(work.path, "push", *pushing, ok=False)).err
        await run_git(work.path, "push", "-o", "missing-files", *pushing)
        assert LARGE_SHA256 in json.dumps(
            (await shell.rest("GET", f"/repos/{WEB}/missing-files")).body
        )
        await run_git(work.path, "push", remote, ":topic")
        await shell.run(f"repo restore-ref {WEB} refs/heads/topic --yes")
        absent = {"ref": "refs/heads/first", "to": first, "expected": ZERO}
        assert (await shell.rest("POST", f"/repos/{WEB}/restore-ref", absent)).status == 200
        for version in "02":
            await run_git(
                tmp_path,
                "-c",
                f"protocol.version={version}",
                "clone",
                "--depth=1",
                remote,
                f"v{version}",
            )
            assert Work(tmp_path / f"v{version}").tip("v1^{}") == work.tip()

        async def api(method, path, body=None, status=200):
            answer = await shell.rest(method, f"/api/v3/repos/{WEB}/{path}", body)
            assert answer.status == status, answer
            return answer.body

        text = {"message": "Add", "content": b64encode(b"text\n").decode()}
        made = await api("PUT", "contents/docs/new", text, 201)
        assert made["content"]["sha"] == hashlib.sha256(b"blob 5\0text\n").hexdigest()
        await api("PUT", "contents/other", text | {"branch": "topic"}, 201)
        merged = (await api("POST", "merges", {"base": "main", "head": "topic"}, 201))["sha"]
        await api(
            "POST", "git/commits", {"message": "Empty", "tree": ObjectFormat.SHA256.empty_tree}, 201
        )
        await api(
            "POST",
            "git/trees",
            {"tree": [{"path": "module", "mode": "160000", "sha": "1" * 40}]},
            422,
        )
        assert "@@" in (await api("GET", f"commits/{first}"))["files"][0]["patch"]
        assert (await shell.rest("GET", f"/repos/{WEB}/search?q=more")).body["matches"]

        visitor = await here.account("ada", admin=True)
        for path, expected in (
            ("", "second"),
            (f"/commit/{first}", "first"),
            (f"/commit/{first[:50]}", "first"),
        ):
            assert expected in await visitor.reads(f"/{WEB}{path}")
        assert "second" in await visitor.reads(f"/{WEB}/blame/{merged}:file")

        # Run a sweep, and wait for the repacks and the bitmap. The scrub must then find no damage.
        await shell.run(f"repo sweep {WEB} --now --yes")
        replica = replicas(here.cluster[A].runtime).peek(WEB)
        await until(
            lambda: bitmap_of(folder) and named_in_index(folder) == set(replica.register.packs),
            30,
            0.05,
        )
        await until(lambda: is_sound(folder), 30, 0.05)
        await shell.run(f"verify {WEB}")

        headers = {
            "Authorization": f"Bearer {shell.token}",
            "Content-Type": "application/x-git-upload-pack-request",
        }
        request = b"0017command=bundle-uri\n00010000"
        headers["Git-Protocol"] = "version=2"
        found = None
        async with asyncio.timeout(60):
            while found is None:  # the second request starts to build the bundle
                listed = await ask(
                    here.apps[A], "POST", f"/{WEB}.git/git-upload-pack", request, headers
                )
                found = re.search(r"/bundles/\S+bundle", listed.body.decode())
        bundle = await ask(
            here.apps[A], "GET", f"/{WEB}.git{found[0]}", b"", headers, then="silence"
        )
        (tmp_path / "all.bundle").write_bytes(bundle.body)
        await run_git(work.path, "fetch", str(tmp_path / "all.bundle"), "main")
        assert work.tip("FETCH_HEAD") == merged

        # A repository's format cannot change once chosen, and the error messages explain what to
        # do.
        other = new_work(tmp_path / "other", "sha1")
        key = {"key": "1" * 32, "owner": "acme", "branch": "main", "sure": "yes"}
        assert (
            await visitor.post("/-/new", key | {"name": "form", "object_format": "md5"})
        ).status == 422
        assert (
            await visitor.post("/-/new", key | {"name": "form", "object_format": "sha256"})
        ).status == 303
        assert "git init --object-format=sha256" in await visitor.reads("/acme/form")
        await shell.run("repo create acme/old --object-format sha1")
        for source, name, wanted in ((other, "acme/form", "sha1"), (work, "acme/old", "sha256")):
            refusal = (await run_git(source.path, "push", shell.remote(name), "main", ok=False)).err
            assert f"gitquorum repo create --object-format {wanted} OWNER/NAME" in refusal
        assert "sha256" in (await shell.run("repo create acme/bad --object-format md5", code=2)).err
        refusal = await shell.rest(
            "POST", "/repos", {"repo_id": "acme/bad", "object_format": "md5"}
        )
        assert refusal.status == 422
        assert "use sha1 or sha256" in refusal.body["detail"]


@pytest.mark.long
async def test_a_sha256_repository_supports_import_mirror_fork_and_restore(
    tmp_path, capsys, monkeypatch
):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    work = new_work(tmp_path / "work")
    mirror = tmp_path / "mirror.git"
    (work.path / "large").write_text(POINTER)
    stored = work.path / ".git/lfs/objects" / LARGE_SHA256[:2] / LARGE_SHA256[2:4]
    stored.mkdir(parents=True)
    (stored / LARGE_SHA256).write_bytes(LARGE_FILE)
    work.git("add", "large")
    work.commit("second")
    async with site(tmp_path, replicas=1) as here, terminal(here, capsys) as shell:
        await shell.run("repo create acme/later")
        await shell.run(f"repo export acme/later {mirror}")
        await shell.run(f"repo import --update {work.path} acme/later")
        await shell.run(f"repo export acme/later {mirror}")
        assert Work(mirror).tip() == work.tip()

        await shell.run(f"repo import {work.path} {WEB}")
        await shell.run(f"repo fork {WEB} acme/fork")
        await shell.run("repo create acme/empty --object-format sha256")
        await shell.run(f"backup {tmp_path / 'saved'}")
        await shell.run(f"restore {tmp_path / 'saved'} --only acme/empty --as acme/still-empty")
        answer = await shell.rest("GET", "/repos/acme/still-empty")
        assert answer.body["object_format"] == "sha256"
        await shell.run(f"restore {tmp_path / 'saved'} --only acme/fork --as acme/restored")
        assert await cloned_tip(shell.remote("acme/restored"), tmp_path / "restored") == work.tip()
        assert (await shell.rest("GET", "/repos/acme/restored")).body["large_files"] == 1

        other = new_work(tmp_path / "other", "sha1")
        assert (
            "import into a new name"
            in (await shell.run(f"repo import --update {other.path} {WEB}", code=1)).err
        )


@pytest.mark.long
@pytest.mark.skipif(not CURRENT_GIT.exists(), reason="needs a git with reftable: make clients")
async def test_mirrors_work_with_the_defaults_of_git_3(tmp_path, capsys, monkeypatch):
    wrapper = tmp_path / "git"
    wrapper.write_text(  # unlike variables, built-in defaults survive a cleared environment
        "#!/bin/sh\nexport GIT_DEFAULT_REF_FORMAT=reftable GIT_DEFAULT_HASH=sha256\n"
        f'exec {shlex.quote(str(CURRENT_GIT))} -c safe.bareRepository=explicit "$@"\n'
    )
    wrapper.chmod(0o755)
    work = new_work(tmp_path / "work")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    empty, broken, by_id = (
        LocalRepository(tmp_path / name) for name in ("empty.git", "broken.git", "id.git")
    )
    async with site(tmp_path, replicas=1) as here, terminal(here, capsys) as shell:
        await shell.run(f"repo create {WEB}")
        for copy in (empty, broken):
            await shell.run(f"repo export {WEB} {copy.path}")
        broken.run("config", "extensions.objectformat", "sha256")  # as 0.4.0 did
        assert not broken.succeeds("symbolic-ref", "HEAD")
        await shell.run(f"repo import --update {work.path} {WEB}")
        for copy, option in ((empty, ""), (broken, ""), (by_id, "--id")):
            await shell.run(f"repo export {option} {WEB} {copy.path}")
            assert copy.run("rev-parse", "--show-ref-format", "HEAD").split() == [
                "reftable",
                work.tip(),
            ]
            assert selfcheck.run_git(copy.path, "fsck", bare=True).returncode == 0


@pytest.mark.long
async def test_a_sha256_repository_can_be_repaired_recovered_and_moved(tmp_path, capsys):
    prepare_client(tmp_path, WEB)
    with capture_logs():
        async with forwarding_site(tmp_path, node_ids(5)) as here:
            tip = await here.create(WEB, {"README.md": "text\n"})
            outsider, (*dead, survivor) = await here.places(WEB)
            shell = OperatorTerminal(
                here, outsider, (await here.account("ada", admin=True)).token, capsys
            )
            await shell.run(f"verify {WEB}")
            folder = here.cluster[survivor].store.path(WEB)
            next(folder.glob("objects/pack/*.pack")).unlink()
            (folder / "config").write_bytes(config_of(ObjectFormat.SHA1))
            await shell.run(f"verify {WEB}", code=1)
            await run_git(folder, "fsck", "--strict")

            await switch_off(here, dead)
            for node in dead:
                await shell.run(f"node drain {node}")
            await shell.run(f"repo recover {WEB} --accept-loss")
            assert await cloned_tip(shell.remote(WEB), tmp_path / "copy") == tip


@pytest.mark.long
async def test_an_outpost_reconciles_a_sha256_repository(tmp_path):
    prepare_client(tmp_path, WEB)
    async with world(tmp_path) as regions:
        await regions.add_outpost()
        near, far = [
            await regions.clone("bob", regions.nodes(region)[0]) for region in ("us", "eu")
        ]
        with regions.paused():
            tips = {await near.commit("near"), await far.commit("far")}
            await near.push()
            await far.push()
        assert set((await regions.equal()).values()) == tips
        assert regions.register("eu").object_format is ObjectFormat.SHA256


async def test_a_sha256_repository_is_pushed_and_fetched_over_ssh(tmp_path):
    need("ssh")
    prepare_client(tmp_path, "ada/web")
    async with ssh_site(tmp_path) as here:
        await here.git("clone", here.url, "work")
        work = Work(tmp_path / "work")
        work.commit()
        await here.git("push", cwd=work.path)
        await run_git(here.site.client("ada/web"), "fetch", str(work.path), "main:main")
        tip = await here.site.commit("ada/web", {"new": "file"})
        await here.git("-c", "protocol.version=0", "fetch", cwd=work.path)
        assert work.tip("origin/main") == tip

        await here.site.create("ada/empty")
        first = await here.git(
            "push", here.url.replace("web", "empty"), "main", cwd=work.path, ok=False
        )
        # Only git before 2.41 fails.
        assert first.code == 0 or "gitquorum repo create --object-format sha256" in first.err
