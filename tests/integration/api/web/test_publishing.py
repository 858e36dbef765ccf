"""A release is published with its files in the web UI."""

import asyncio
from hashlib import sha256

import pytest

from node.protocol.model.names import RepositoryName
from node.service.metadata.releases import unreleased_files, withholding
from node.service.read.reads import Consistency
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR
from tests.support.page_forms import visit
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

RELEASES = f"/{WEB}/releases"
PUBLISH = "Publish release"
FILES = {"app 1.zip": b"zip" * 200_000, "SUMS": b"sums\n", "copy": b"sums\n"}
NO_FILE = {"": b""}


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path, lfs_file_bytes_max=1024**2) as made:
        yield made


async def filled(t, tag="v1", files=FILES):
    form = await (await visit(t, "bob", RELEASES)).press("New release")
    form.type("name", tag)
    form.type("title", "The first")
    form.type("body", "## Notes\nMuch is new.")
    form.files = files
    return form


async def withheld(t):
    service = t.site.service
    register = await service.reads.read(RepositoryName.parse(WEB), Consistency.LINEARIZABLE)
    return await unreleased_files(service.metadata, register)


async def test_one_write_makes_the_release_its_assets_and_its_tag(t):
    form = await filled(t)
    pages = [*await asyncio.gather(form.press(PUBLISH), form.press(PUBLISH))]
    pages.append(await form.press(PUBLISH))
    assert {each.address for each in pages} == {f"{RELEASES}/tag/v1"}

    (release,) = await t.rita.get("releases")
    assert release == await t.rita.get("releases/latest")
    assert (release["name"], release["body"]) == ("The first", "## Notes\nMuch is new.")
    assert len({each["id"] for each in release["assets"]}) == 3
    assert (await t.rita.get("git/ref/tags/v1"))["object"]["sha"] == await t.tip()
    for name, content in FILES.items():
        address = f"{RELEASES}/download/v1/{name.replace(' ', '.')}"
        assert (await pages[0].visitor.get(address)).body == content
    # This is the first write of a repetition that has been overtaken.
    late = withholding(sha256(FILES["SUMS"]).hexdigest())
    await t.site.service.metadata.write(RepositoryName.parse(WEB), late, by=OPERATOR)
    assert not await withheld(t)

    form.type("body", "Other notes")
    assert "already exists" in (await form.press(PUBLISH)).words


async def test_an_existing_tag_stays_where_it_is(t):
    first = await t.tip()
    await t.bob("POST", "git/refs", {"ref": "refs/tags/v1", "sha": first})
    await t.land(await t.propose("later"))
    form = await filled(t, files=NO_FILE)
    form.type("prerelease", "yes")
    assert "prerelease" in (await form.press(PUBLISH)).words
    assert (await t.rita.get("git/ref/tags/v1"))["object"]["sha"] == first


@pytest.mark.parametrize(
    ("tag", "files", "says"),
    [
        ("a b", FILES, "refuses this ref name"),
        ("stable/1", FILES, "push needs admin"),
        ("v1", {"empty": b""}, "the file empty is empty"),
        ("v1", {"a b": b"1", "a.b": b"2"}, "already has an asset with this name"),
        ("v1", {"large": b"0" * (1024**2 + 1)}, "at most 1,048,576 bytes"),
        ("v1", None, "choose them again"),
    ],
)
async def test_a_refusal_keeps_the_notes_and_writes_nothing(t, tag, files, says):
    await t.site.edit({WEB: {"protect": {"refs/tags/stable/*": {"push": ["admin"]}}}})
    before = await t.ada.get(f"/repos/{WEB}/history")
    refused = await (await filled(t, tag, files)).press(PUBLISH)
    assert says in refused.words
    assert refused.fields["body"] == "## Notes\nMuch is new."
    assert await t.ada.get(f"/repos/{WEB}/history") == before


async def test_the_files_of_a_release_whose_tag_is_refused_stay_private(t):
    await t.site.edit({WEB: {"protect": {"refs/tags/v*": {"statuses": ["ci"]}}}})
    form = await filled(t)
    assert (await form.press(PUBLISH)).status == 422
    assert await t.ada.get("releases") == []
    assert await withheld(t) == {sha256(each).hexdigest() for each in FILES.values()}

    await t.ada("POST", "statuses/main", {"state": "success", "context": "ci"})
    assert (await form.press(PUBLISH)).status == 200
    assert not await withheld(t)


async def test_a_reader_gets_no_button(t):
    assert "New release" not in (await visit(t, "rita", RELEASES)).labels
