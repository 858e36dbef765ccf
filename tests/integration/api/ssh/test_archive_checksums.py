"""Build tools pin the checksums of archives.
Never update the values here: they are those of release 0.6.0 in UTC."""

import hashlib
import io
import random
import tarfile
import zipfile
from dataclasses import replace

import pytest

from api.git.pkt import FLUSH_PKT, pkt
from node.common.ports.object_reader import Export, RemoteArchive
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import common_ref
from node.protocol.model.refs import RefTable
from node.service.read.reads import Consistency
from node.storage.git.read import archives
from tests.support.cluster.harness import git
from tests.support.in_process.runtime import A
from tests.support.in_process.ssh_listener import WEB

FILES = {
    ".gitattributes": "version export-subst\n*.bat eol=crlf\n",
    "version": "$Format:%h %ci%d$\n",
    "run.bat": "one\ntwo\n",
    "docs/é" + "n" * 120: "".join(f"{number}\n" for number in range(30_000)),
    "docs/noise": random.Random(1).randbytes(100_000),
}
MODES = b"M 755 inline run\ndata 0\nM 120000 inline link\ndata 3\nrun\n"
CHECKSUMS = {
    "tar": "0dbd664ab7687306",
    "tar.gz": "261f3b57de52b95e",
    "tgz -0": "73188ee988bbc526",
    "tgz -9": "1bae9b2cc1613104",
    "zip": "d5e72c5eba9637a0",
    "rewritten tar.gz": "d9cbcc09ff089a51",
    "rewritten zip": "cc7dd5ff019505d7",
    "streamed zip": "38fc48c5e2d823fb",
}


async def over_http(here, form):
    answer = await here.site.stranger().get(f"/{WEB}/archive/main.{form}")
    assert answer.status == 200
    return answer.body


async def over_ssh(here, options, revision="main"):
    await here.git(
        "archive",
        f"--remote={here.url}",
        "--prefix=web-main/",
        "-oout",
        "--format",
        *options.split(),
        revision,
    )
    return (here.folder / "out").read_bytes()


def checksum(archive):
    return hashlib.sha256(archive).hexdigest()[:16]


async def publish(here, files=FILES):
    await here.site.edit({WEB: {"public": True}})
    return await here.site.commit(WEB, files, more=MODES)


async def version_file(here):
    with zipfile.ZipFile(io.BytesIO(await over_http(here, "zip"))) as archive:
        return archive.read("web-main/version").decode()


@pytest.mark.long
@pytest.mark.parametrize("gzip", ["built in", "external"])
async def test_archives_keep_their_checksums(here, monkeypatch, gzip):
    if gzip == "external":
        monkeypatch.setattr(archives, "BUILT_IN_GZIP_SINCE", (99, 0))
    await publish(here)
    found = {
        options: checksum(await over_ssh(here, options))
        for options in ("tar", "tar.gz", "tgz -0", "tgz -9", "zip")
    }
    for form in ("tar.gz", "zip"):
        assert checksum(await over_http(here, form)) == found[form]
    await here.site.edit({WEB: {"archive_lfs": True}})
    for form in ("tar.gz", "zip"):
        found[f"rewritten {form}"] = checksum(await over_http(here, form))
    await here.site.edit({WEB: {"archive_lfs": False}})
    await publish(here, {"streamed.bat": b"line\n" * 3_500_000})
    found["streamed zip"] = checksum(await over_http(here, "zip"))
    assert found == CHECKSUMS


async def test_git_does_not_use_the_time_zone_of_the_machine(here):
    assert here.site.cluster[A].store.git_environment["TZ"] == "UTC0"


@pytest.mark.long
async def test_the_archive_of_a_tree_is_not_dated_by_the_clock(here):
    await publish(here)
    git("tag", "tree", "main:docs", cwd=here.site.client(WEB))
    await here.site.push(WEB)
    for revision, expected in (
        ("main:docs", 1_700_000_000),
        ("HEAD:", 1_700_000_000),
        ("tree", 315_532_800),
    ):
        with tarfile.open(fileobj=io.BytesIO(await over_ssh(here, "tgz", revision))) as archive:
            assert {member.mtime for member in archive} == {expected}
    with zipfile.ZipFile(io.BytesIO(await over_ssh(here, "zip", "main:docs"))) as archive:
        assert {member.date_time for member in archive.infolist()} == {(2023, 11, 14, 22, 13, 20)}
        assert archive.read("web-main/noise") == FILES["docs/noise"]
    absent = await here.git("archive", f"--remote={here.url}", "main:absent", ok=False)
    assert "not a valid object name" in absent.err.lower()


@pytest.mark.long
async def test_an_abbreviation_does_not_grow_with_the_packs(here):
    tip = await publish(here)
    await here.site.commit(
        WEB, {f"{number // 100}/{number}": str(number) for number in range(17_000)}, branch="other"
    )
    assert (await version_file(here)).split()[0] == tip[:7]


async def test_an_earlier_download_does_not_change_an_archive(here):
    await publish(here)
    for _ in range(2):  # An answer is cached when it is requested again.
        await version_file(here)
    git("tag", "v1", "main", cwd=here.site.client(WEB))
    await here.site.push(WEB)
    assert "(HEAD -> main, tag: v1)" in await version_file(here)


async def test_an_archive_does_not_name_the_hidden_refs_of_an_outpost(here):
    tip = await publish(here)
    register = await here.site.service.reads.read(RepositoryName.parse(WEB), Consistency.LOCAL)
    await here.site.service.contents.folder(register)
    store = here.site.cluster[A].store
    hidden = common_ref(register.head)
    git("update-ref", hidden, tip, cwd=store.path(register.name))
    outpost = replace(
        register, refs=RefTable({**register.refs, hidden: register.refs[register.head]})
    )
    request = pkt(b"argument main\n") + pkt(b"argument version\n") + FLUSH_PKT
    for wanted in (Export("tar", tip, "", outpost), RemoteArchive(request, outpost)):
        archive = b"".join([piece async for piece in store.reader.export(register.name, wanted)])
        assert b" (HEAD -> main)\n" in archive
    assert not list(here.folder.rglob(".archive-*"))
