"""Small writes of ``gitquorum/access`` need neither git nor the repository's files."""

from unittest.mock import patch

from node.records.access.records import ACCESS_REPOSITORY
from node.storage.git.read.reader import DiskReader
from node.storage.git.receive.pack_validator import PackValidator
from tests.support.in_process.git_node import git
from tests.support.in_process.site import site


async def test_a_small_record_is_written_without_git_in_a_pack_that_git_accepts(tmp_path):
    async with site(tmp_path) as web:
        await web.edit({"ada": {"kind": "user"}})
        with (
            patch.object(PackValidator, "validate", side_effect=AssertionError),
            patch.object(DiskReader, "read_blobs", side_effect=AssertionError),
        ):
            await web.edit({"bob": {"kind": "user"}})
            await web.service.access.refresh()
        assert web.service.access.state.user("bob")

        register = web.service.reads.peek(ACCESS_REPOSITORY)
        folder = (await web.service.contents.folder(register)).path
        indexes = list(folder.glob("objects/pack/*.idx"))
        assert len(indexes) >= 2
        for index in indexes:
            git("index-pack", "--verify", "--strict", str(index.with_suffix(".pack")), cwd=folder)
