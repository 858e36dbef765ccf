"""A fork and its parent serve each other's large files, provided that the caller may read the other
repository (L3)."""

import json
import tarfile
from collections.abc import AsyncIterator
from io import BytesIO
from pathlib import Path

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.records.access.credentials.tokens import RANDOM_BYTES, new_secret, sha256_of
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.asgi import ask
from tests.support.in_process.runtime import OPERATOR, A, push_to, stream
from tests.support.in_process.site import WebSite, site
from tests.support.values.git import blob, commit, pack_of, tree
from tests.support.values.lfs import file_of, pointer

PARENT = "ada/web"
FORK = "bob/web"
UNRELATED = "ada/other"


class Family:
    """ada owns the parent, and may read the fork. bob owns the fork, and may not read the parent.
    Each repository has a file whose content is the repository's name."""

    def __init__(self, web: WebSite, tokens: dict[str, str]) -> None:
        self.web = web
        self.tokens = tokens

    async def ask(self, who: str, method: str, name: str, path: str, body: bytes = b""):
        headers = {"Host": "localhost", "Authorization": f"Bearer {self.tokens.get(who, who)}"}
        headers["Content-Type"] = "application/vnd.git-lfs+json"
        return await ask(
            self.web.apps[A], method, f"/{name}.git/info/lfs/objects/{path}", body, headers
        )

    async def batch(self, who: str, operation: str, name: str, content: str):
        objects = [{"oid": file_of(content.encode()).sha256, "size": len(content)}]
        answer = await self.ask(
            who,
            "POST",
            name,
            "batch",
            json.dumps({"operation": operation, "objects": objects}).encode(),
        )
        return answer.json["objects"][0]

    async def download(self, who: str, name: str, content: str):
        return await self.ask(who, "GET", name, file_of(content.encode()).sha256)

    async def push(
        self, who: str, name: str, content: str, *options: bytes, ref: str = "refs/heads/topic"
    ):
        file = blob(pointer(content.encode()))
        root = tree((b"100644", b"a", file))
        tip = commit(root)
        command = Command(ref, ZERO_OID, tip.oid)
        pack = stream(pack_of(file, root, tip))
        by = Credential.of(self.tokens[who])
        return await push_to(
            self.web.service, RepositoryName.parse(name), [command], pack, by=by, options=options
        )

    async def register(self, name: str):
        return await self.web.service.reads.read(
            RepositoryName.parse(name), Consistency.LINEARIZABLE
        )


@pytest.fixture
async def family(tmp_path: Path) -> AsyncIterator[Family]:
    async with site(tmp_path) as web:
        made = Family(web, {who: (await web.account(who)).token for who in ("ada", "bob")})
        await web.create(PARENT, {"README": "hello"})
        await web.create(UNRELATED)
        await web.service.forks.fork(
            RepositoryName.parse(PARENT), RepositoryName.parse(FORK), by=OPERATOR, key=None
        )
        await web.edit({FORK: {"grants": {"ada": "write"}}})
        for name in (PARENT, FORK, UNRELATED):
            assert (
                await made.ask("ada", "PUT", name, file_of(name.encode()).sha256, name.encode())
            ).status == 200
        yield made


async def test_a_fork_and_its_parent_serve_each_others_large_files(family: Family) -> None:
    for name, holder in ((FORK, PARENT), (PARENT, FORK)):
        action = (await family.batch("ada", "download", name, holder))["actions"]["download"]
        ticket = action["header"]["Authorization"].removeprefix("Bearer ")
        assert (await family.download(ticket, name, holder)).body == holder.encode()
    assert (await family.download("ada", PARENT, UNRELATED)).status == 404


async def test_reusing_the_name_of_a_deleted_fork_gives_no_access_to_the_parents_files(
    family: Family,
) -> None:
    assert (await family.download("ada", FORK, PARENT)).status == 200
    await family.web.service.names.delete(
        RepositoryName.parse(FORK), by=OPERATOR, key=None, permanent=True
    )
    await family.web.create(FORK, public=True)
    assert (await family.download("ada", FORK, PARENT)).status == 404


async def test_files_of_an_unreadable_fork_or_parent_are_not_found(family: Family) -> None:
    hidden, absent = [
        await family.batch("bob", "download", FORK, content) for content in (PARENT, "nowhere")
    ]
    assert hidden["error"] == absent["error"]
    assert (await family.download("bob", FORK, PARENT)).status == 404
    assert "upload" in (await family.batch("bob", "upload", FORK, PARENT))["actions"]
    assert "was not uploaded" in (await family.push("bob", FORK, PARENT)).rejections[0][1]
    assert len((await family.register(FORK)).files) == 1


async def test_a_relative_is_skipped_if_its_grant_is_removed_while_it_is_read(
    family: Family, monkeypatch: pytest.MonkeyPatch
) -> None:
    await family.web.edit({PARENT: {"grants": {"bob": "read"}}})
    assert (await family.download("bob", FORK, PARENT)).status == 200
    reads = family.web.service.reads
    read = reads.read

    async def slow_read(name, *arguments, **options):
        if name.key == PARENT:
            await family.web.edit({PARENT: {"grants": {"bob": None}}})
        return await read(name, *arguments, **options)

    monkeypatch.setattr(reads, "read", slow_read)
    assert (await family.download("bob", FORK, PARENT)).status == 404


async def test_a_file_copied_from_the_parent_survives_the_deletion_of_the_parent(
    family: Family,
) -> None:
    assert "actions" not in await family.batch("ada", "upload", PARENT, FORK)
    assert file_of(FORK.encode()).sha256 in (await family.register(PARENT)).files
    assert (await family.push("ada", FORK, PARENT)).kind is OutcomeKind.COMMITTED
    await family.web.service.names.delete(
        RepositoryName.parse(PARENT), by=OPERATOR, key=None, permanent=True
    )
    assert (await family.download("bob", FORK, PARENT)).body == PARENT.encode()


async def test_a_file_that_would_exceed_the_quota_is_reported_as_missing(family: Family) -> None:
    assert (await family.push("ada", FORK, PARENT, b"missing-files")).kind is OutcomeKind.COMMITTED
    await family.web.edit({FORK: {"quota_bytes": 1}})
    assert "quota" in (await family.batch("ada", "upload", FORK, PARENT))["error"]["message"]
    missing = await family.web.service.missing_files.of(await family.register(FORK), 60)
    assert missing.files == (file_of(PARENT.encode()).sha256,)


async def test_credentials_for_a_fork_cannot_download_files_of_its_private_parent(
    family: Family,
) -> None:
    family.tokens["ci"] = secret = new_secret(bytes(RANDOM_BYTES))
    await family.web.edit({FORK: {"tokens": {"ci": {"sha256": sha256_of(secret), "may": "write"}}}})
    header = (await family.batch("ci", "upload", FORK, PARENT))["actions"]["upload"]["header"]
    for who in ("ci", header["Authorization"].removeprefix("Bearer ")):
        assert [(await family.download(who, FORK, holder)).status for holder in (FORK, PARENT)] == [
            200,
            404,
        ]


async def test_a_push_does_not_copy_a_private_file_that_another_user_referenced(
    family: Family,
) -> None:
    assert (await family.push("bob", FORK, PARENT, b"missing-files")).kind is OutcomeKind.COMMITTED
    assert (
        await family.push("ada", FORK, PARENT, ref="refs/heads/other")
    ).kind is OutcomeKind.COMMITTED
    assert (await family.download("bob", FORK, PARENT)).status == 404


async def test_archiving_a_fork_reads_its_parent_only_once(
    family: Family, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = family.web.service
    contents = [b"lost", PARENT.encode(), b"also lost"]
    register = await family.register(FORK)
    read = service.reads.read
    names = []
    monkeypatch.setattr(
        service.reads, "read", lambda name, *rest: names.append(name.key) or read(name, *rest)
    )
    source = BytesIO()
    with tarfile.open(fileobj=source, mode="w") as archive:
        for content in map(pointer, contents):
            member = tarfile.TarInfo("file")
            member.size = len(content)
            archive.addfile(member, BytesIO(content))
    pieces = service.archives.filled(
        register,
        stream(source.getvalue()),
        "tar",
        by=Credential.of(family.tokens["ada"]),
        client="ada",
    )
    with tarfile.open(fileobj=BytesIO(b"".join([piece async for piece in pieces]))) as archive:
        assert [archive.extractfile(each).read() for each in archive] == [
            pointer(b"lost"),
            contents[1],
            pointer(b"also lost"),
        ]
    assert names == [PARENT]
