"""Every answer about a large file is true, or says that it is not known, when copies are lost or
damaged on disks and in a bucket (L8, L9). The tests use only routes and commands."""

import json
import random

import pytest

from node.protocol.model.names import RepositoryName
from tests.support.github import WEB
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.terminal import terminal
from tests.support.stored_files import LARGE_BYTES, NODES, SOURCE, files_in
from tests.support.values.lfs import file_of, pointer
from tests.support.waiting import until


async def verified(files):
    """Scrubs the repository on all nodes, as ``verify`` does. Returns the unrepaired findings."""
    findings = set()
    for box in files.web.cluster.boxes.values():
        scrub = box.runtime.integrity
        before = len(scrub.state().reports)
        run = scrub.begin(RepositoryName.parse(WEB).key)
        await until(lambda: scrub.state().run >= run and not scrub.state().running)  # noqa: B023
        assert not scrub.state().skipped
        for report in scrub.state().reports[before:]:
            findings.update(report.found if report.problem else ())
    return findings


async def check_answers(files, contents, lost):
    for node in NODES:
        downloads = (await files.batch(node, "download", contents)).json["objects"]
        assert ["actions" not in each for each in downloads] == [each in lost for each in contents]
        uploads = (await files.batch(node, "upload", contents)).json["objects"]
        assert ["actions" in each for each in uploads] == [each in lost for each in contents]

        page = (await files.ask(node, "GET", f"/repos/{WEB}/missing-files")).json
        if page["complete"]:
            assert page["files"] == sorted(file_of(each).sha256 for each in lost)
        for number, content in enumerate(contents):
            answers = [
                await files.transfer(node, "HEAD", content),
                await files.ask(node, "HEAD", f"/{WEB}/releases/download/v1/{number}"),
            ]
            assert [each.status == 200 for each in answers] == [content not in lost] * 2


@pytest.mark.parametrize(("seed", "place"), [(1, "disks"), (3, "bucket")])
@pytest.mark.usefixtures("unpaced_queries")
async def test_every_answer_about_a_large_file_is_true(seed, place, tmp_path, monkeypatch, capsys):
    rng = random.Random(seed)
    contents = [rng.randbytes(rng.randint(1, 5000)) for _ in range(5)]
    _, absent, damaged, *partly = rng.sample(contents, len(contents))
    async with (
        files_in(place, tmp_path, monkeypatch) as files,
        terminal(files.web, capsys, rng.choice(NODES)) as shell,
    ):
        release = (await files.api("POST", "releases", {"tag_name": "v1"})).json
        for number, content in enumerate(contents):
            path = f"releases/{release['id']}/assets?name={number}"
            await files.api("POST", path, content, content_type="text/plain")
        if place == "disks":
            await until(lambda: all(files.path(n, c).exists() for n in NODES for c in contents))
            for content, fault in zip(partly, ("lost", "damaged"), strict=True):
                files.spoil(content, fault, rng.sample(NODES, 2))

        # A loss shows before anything has read the file.
        files.spoil(absent, "lost")
        await check_answers(files, contents, {absent})

        # Damage shows once a download has met it, and that node tells the others.
        files.spoil(damaged, "damaged")
        answer = await files.transfer(rng.choice(NODES), "GET", damaged)
        assert answer.status != 200 or not answer.complete
        lost = {absent, damaged}
        names = sorted(file_of(each).sha256 for each in lost)
        await check_answers(files, contents, lost)
        for content in set(contents) - lost:
            assert (await files.transfer(rng.choice(NODES), "GET", content)).body == content
        await files.web.create(SOURCE)
        for number, content in enumerate(contents):
            accepted = await files.push_pointer(shell.remote(WEB), content, f"b{number}")
            assert accepted == (content not in lost)

        assert (await shell.run(f"lfs missing {WEB}", code=1)).out.split() == names
        checks = json.loads((await shell.run("doctor --json", code=1)).out)
        said = {(each["state"], each["detail"]) for each in checks}
        assert said & {
            ("problem", f"{WEB} has lost 2 large files"),
            ("note", "not every repository was searched for missing files"),
        }
        assert await verified(files) == {f"large file {each}: missing or damaged" for each in names}

        for content in lost:
            await files.upload(content)
        await check_answers(files, contents, set())
        assert not await verified(files)


async def test_a_file_that_only_a_silent_node_may_have_is_neither_confirmed_nor_denied(
    tmp_path, monkeypatch
):
    async with files_in("disks", tmp_path, monkeypatch) as files:
        await files.upload(b"logo")
        await files.upload(b"icon")
        await files.web.cluster[C].release().stop()
        files.web.cluster.network.down.add(C)
        files.spoil(b"logo", "lost", (A, B))

        answer = await files.batch(A, "download", [b"logo", b"icon"])
        assert answer.status == 429
        assert "no answer from node-3" in answer.json["message"]
        assert (await files.batch(A, "download", [b"icon"])).status == 200
        assert (await files.ask(A, "GET", f"/repos/{WEB}/missing-files")).status == 503
        assert "actions" in (await files.batch(A, "upload", [b"logo"])).json["objects"][0]


@pytest.mark.long
async def test_an_accepted_loss_does_not_cover_a_later_upload(tmp_path, monkeypatch, capsys):
    async with (
        files_in("bucket", tmp_path, monkeypatch) as files,
        terminal(files.web, capsys, A) as shell,
    ):
        for _ in range(2):
            await files.upload(b"logo")
            files.spoil(b"logo", "lost")
            await shell.run(f"lfs missing {WEB}", code=1)
            await shell.run(f"lfs missing {WEB} --accept")
            await shell.run(f"lfs missing {WEB}")


@pytest.mark.long
async def test_verify_finds_damage_in_a_bucket_and_notices_a_restored_object(tmp_path, monkeypatch):
    async with files_in("bucket", tmp_path, monkeypatch) as files:
        await files.upload(b"logo")
        intact = dict(files.server.objects)
        files.spoil(b"logo", "damaged")
        assert await verified(files)
        await files.restart(*NODES)
        assert "error" in (await files.batch(B, "download", [b"logo"])).json["objects"][0]

        files.server.objects.update(intact)
        assert not await verified(files)
        assert "actions" in (await files.batch(B, "download", [b"logo"])).json["objects"][0]


@pytest.mark.long
@pytest.mark.parametrize("place", ["disks", "bucket"])
async def test_no_node_resumes_a_download_that_was_broken_off_for_damage(
    place, tmp_path, monkeypatch
):
    content = random.Random(1).randbytes(LARGE_BYTES)
    async with files_in(place, tmp_path, monkeypatch) as files:
        await files.upload(content)
        await files.web.commit(WEB, {"file": pointer(content)})
        files.spoil(content, "damaged", [A])
        begun = await files.transfer(A, "GET", content)
        assert 0 < len(begun.body) < len(content)
        await files.upload(content)
        await files.restart(A)

        rest = f"bytes={len(begun.body)}-"
        for node in NODES:
            assert (await files.transfer(node, "GET", content, range=rest)).status == 409
        assert (await files.ask(B, "GET", f"/{WEB}/raw/main/file", range=rest)).status == 409
        for headers in ({"if_range": begun.headers["etag"]}, {"user_agent": "git-lfs/3.3.0"}):
            again = await files.transfer(B, "GET", content, range=rest, **headers)
            assert again.status == 200
            assert file_of(again.body) == file_of(content)


@pytest.mark.long
async def test_a_peers_damaged_bytes_are_not_completed_with_another_peers(tmp_path, monkeypatch):
    content = random.Random(1).randbytes(LARGE_BYTES)
    async with files_in("disks", tmp_path, monkeypatch) as files:
        await files.upload(content)
        monkeypatch.setattr(files.web.cluster[A].runtime.activity.files, "want", lambda _: 0)
        files.spoil(content, "lost", [A])
        files.spoil(content, "damaged", [B])
        assert 0 < len((await files.transfer(A, "GET", content)).body) < len(content)
