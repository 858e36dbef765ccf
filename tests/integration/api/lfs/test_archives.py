"""Tests archives in which LFS pointers are replaced by the large files."""

import os
import tarfile
import zipfile
from io import BytesIO
from pathlib import Path

import pytest

from node.protocol.model.names import RepositoryName
from node.service.lfs.archive_formats import Member
from node.service.lfs.archives import _resized
from node.service.read.reads import Consistency
from tests.support.asgi import ask
from tests.support.in_process.runtime import OPERATOR, A, stream
from tests.support.in_process.site import site
from tests.support.in_process.ssh_listener import WEB, ssh_site
from tests.support.values.lfs import file_of, pointer
from tests.support.values.ssh import need

FILM = os.urandom(300_001)
LONG = "ü" * 120 + "/" + "n" * 200
FILES = {
    "film": pointer(FILM),
    LONG: pointer(FILM),
    "lost": pointer(b"lost"),
    "empty": b"",
    "plain": os.urandom(300_000),
}
FILLED = FILES | {"film": FILM, LONG: FILM}
SPECIAL = b'M 120000 inline link\ndata 4\nfilm\nM 100755 inline "\\377run"\ndata 1\nx\n'


async def fill(web) -> str:
    tip = await web.commit(WEB, FILES, more=SPECIAL)
    register = await web.service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)
    await web.service.files.upload(register, file_of(FILM), stream(FILM), by=OPERATOR)
    return tip


def contents(archive: bytes) -> dict[str, bytes]:
    """Returns the content of the files in ``FILES``, by their paths below the top folder."""
    if archive.startswith(b"PK"):
        with zipfile.ZipFile(BytesIO(archive)) as opened:
            found = {name: opened.read(name) for name in opened.namelist()}
    else:
        with tarfile.open(fileobj=BytesIO(archive)) as opened:
            found = {each.name: opened.extractfile(each).read() for each in opened if each.isfile()}
    return {
        path: content
        for name, content in found.items()
        if (path := name.partition("/")[2]) in FILES
    }


async def test_archives_include_large_files_only_while_the_setting_is_on(tmp_path: Path) -> None:
    async with site(tmp_path) as web:
        ada = await web.account("ada")
        await web.create(WEB)
        tip = await fill(web)
        before = {form: await ada.get(f"/{WEB}/archive/main.{form}") for form in ("tar.gz", "zip")}
        assert [contents(answer.body) for answer in before.values()] == [FILES] * 2

        await web.edit({WEB: {"archive_lfs": True}})
        after = {
            form: await ada.get(
                f"/{WEB}/archive/main.{form}", If_None_Match=before[form].headers["etag"]
            )
            for form in before
        }
        assert [contents(answer.body) for answer in after.values()] == [FILLED] * 2
        with (
            tarfile.open(fileobj=BytesIO(after["tar.gz"].body)) as new,
            tarfile.open(fileobj=BytesIO(before["tar.gz"].body)) as old,
        ):
            assert [(each.name, each.mode, each.linkname) for each in new] == [
                (each.name, each.mode, each.linkname) for each in old
            ]
            assert new.pax_headers["comment"] == tip
        with (
            zipfile.ZipFile(BytesIO(after["zip"].body)) as new,
            zipfile.ZipFile(BytesIO(before["zip"].body)) as old,
        ):
            assert new.namelist() == old.namelist()
            assert new.comment == old.comment
            assert new.read("web-main/link") == b"film"
            assert {each.external_attr >> 16 for each in new.infolist()} == {
                0o40755,
                0o100644,
                0o100755,
                0o120777,
            }
        headers = {"Host": "localhost", "Authorization": f"Bearer {ada.token}"}
        assert (
            contents(
                (
                    await ask(
                        web.apps[A],
                        "GET",
                        f"/api/v3/repos/{WEB}/archive/zip/{tip}",
                        headers=headers,
                    )
                ).body
            )
            == FILLED
        )

        await web.edit({WEB: {"archive_lfs": False}})
        assert [(await ada.get(f"/{WEB}/archive/main.{form}")).body for form in before] == [
            each.body for each in before.values()
        ]


@pytest.mark.long
async def test_archives_fetched_over_ssh_include_large_files(tmp_path: Path) -> None:
    need("ssh")
    async with ssh_site(tmp_path) as here:
        await fill(here.site)
        await here.site.edit({WEB: {"archive_lfs": True}})
        for name, *options in (("web.tar", "-v"), ("web.zip", "-0")):
            await here.git(
                "archive", f"--remote={here.url}", "--prefix", "web/", *options, "-o", name, "main"
            )
            assert contents((tmp_path / name).read_bytes()) == FILLED
        assert (
            "no such ref"
            in (await here.git("archive", f"--remote={here.url}", "absent", ok=False)).err
        )


def test_a_file_of_8_gib_or_more_has_a_valid_tar_header() -> None:
    info = tarfile.TarInfo("film")
    resized = _resized(Member(info, info.tobuf()), 2**33)
    assert tarfile.TarInfo.frombuf(resized.headers, "utf-8", "strict").size == 2**33
