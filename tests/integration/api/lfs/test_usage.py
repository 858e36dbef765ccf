"""Tests that a release asset does not make a repository demand the files of its pointers (L4)."""

from pathlib import Path

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.github import WEB, Api
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, push_to, stream
from tests.support.in_process.site import site
from tests.support.values.lfs import file_of, pointer

NAME = RepositoryName.parse(WEB)


def lfsconfig(name: str) -> dict[str, str]:
    return {".lfsconfig": f"[lfs]\n\turl = https://git.example.org/{name}.git/info/lfs\n"}


@pytest.mark.parametrize(
    ("files", "happened", "is_accepted"),
    [
        ({}, "nothing", True),
        (lfsconfig("acme/store"), "asset deleted", True),
        ({}, "file uploaded", False),
        (lfsconfig(WEB), "file uploaded", False),
    ],
)
async def test_a_pointer_without_a_file_is_refused_only_if_git_lfs_keeps_its_files_here(
    tmp_path: Path, files: dict[str, str], happened: str, is_accepted: bool
) -> None:
    async with site(tmp_path) as web:
        ada = await web.account("ada")
        await web.edit({"acme": {"kind": "group", "members": {"ada": "write"}}})
        await web.create(WEB, {"NEWS": "1", **files})
        api = Api(web, token=ada.token)
        release = (await api("POST", "releases", {"tag_name": "v1"}, 201)).json
        url = f"/api/uploads/repos/{WEB}/releases/{release['id']}/assets?name=notes"
        asset = (await api("POST", url, b"notes", 201, content_type="text/plain")).json
        if happened == "asset deleted":
            await api("DELETE", f"releases/assets/{asset['id']}", status=204)
        elif happened == "file uploaded":
            register = await web.service.reads.read(NAME, Consistency.LOCAL)
            await web.service.files.upload(register, file_of(b"a"), stream(b"a"), by=OPERATOR)

        await web.create("acme/draft", {"b.bin": pointer(b"b")})
        client = web.client("acme/draft")
        tip = git("rev-parse", "main", cwd=client).decode().strip()
        pack = git("pack-objects", "--revs", "--stdout", cwd=client, stdin=f"{tip}\n".encode())
        command = Command(RefName("refs/heads/topic"), ZERO_OID, Oid(tip))
        outcome = await push_to(web.service, NAME, [command], pack, by=OPERATOR)
        assert (outcome.kind is OutcomeKind.COMMITTED) is is_accepted
        assert is_accepted or "not uploaded" in outcome.rejections[0][1]
