"""Tests which ``.lfsconfig`` lets a push point to large files that are not here (L4)."""

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.service.write.command import Command
from tests.support.github import WEB, Api, file
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, push_to
from tests.support.in_process.site import site
from tests.support.values.lfs import pointer

NAME = RepositoryName.parse(WEB)
ELSEWHERE = "https://lfs.example.org/acme/store"


def lfsconfig(url):
    return {".lfsconfig": f"[lfs]\n\turl = {url}\n"}


async def push_pointer(web, source, ref, files, old=ZERO_OID):
    """Pushes a new history with a pointer. Returns the outcome, and what the node has said."""
    tip = await web.create(source, {"b.bin": pointer(source.encode()), **files})
    client = web.client(source)
    pack = git("pack-objects", "--revs", "--stdout", cwd=client, stdin=f"{tip}\n".encode())
    said = []
    commands = [Command(ref, old, tip)]
    outcome = await push_to(web.service, NAME, commands, pack, by=OPERATOR, say=said.append)
    return outcome, "".join(said)


async def test_the_pushed_lfsconfig_must_name_another_place(tmp_path):
    accepted_with = {
        f"https://localhost/{WEB}.git/info/lfs": False,
        f"git@localhost:{WEB}.git": False,
        '"unterminated': False,
        "https://localhost/acme/store.git/info/lfs": True,
        f"https://localhost:3/{WEB}.git/info/lfs": True,
        f"https://old.example.org/{WEB}.git/info/lfs": True,
    }
    async with site(tmp_path) as web:
        await web.edit({"acme": {"kind": "group"}})
        await web.create(WEB)
        for number, (url, is_accepted) in enumerate(accepted_with.items()):
            source = f"acme/draft-{number}"
            outcome, said = await push_pointer(web, source, f"refs/tags/{number}", lfsconfig(url))
            assert (outcome.kind is OutcomeKind.COMMITTED) is is_accepted, url
            assert (".lfsconfig" in said) is is_accepted, url


@pytest.mark.parametrize(("branch", "is_accepted"), [("topic", True), ("main", False)])
async def test_the_default_branchs_lfsconfig_counts_unless_the_push_removes_it(
    tmp_path, branch, is_accepted
):
    async with site(tmp_path) as web:
        await web.edit({"acme": {"kind": "group"}})
        tip = await web.create(WEB, lfsconfig(ELSEWHERE))
        old = tip if branch == "main" else ZERO_OID
        outcome, _ = await push_pointer(web, "acme/draft", f"refs/heads/{branch}", {}, old)
        assert (outcome.kind is OutcomeKind.COMMITTED) is is_accepted


async def test_the_api_refuses_a_repositorys_first_pointer_without_its_file(tmp_path):
    async with site(tmp_path) as web:
        ada = await web.account("ada")
        await web.edit({"acme": {"kind": "group", "members": {"ada": "write"}}})
        await web.create(WEB, {"NEWS": "1"})
        api = Api(web, token=ada.token)
        answer = await api("PUT", "contents/a.bin", file(pointer(b"a").decode()), 422)
        assert "was not uploaded" in answer.json["message"]
