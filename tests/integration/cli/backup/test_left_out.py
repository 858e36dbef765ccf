"""Whatever a repository has or is related to is restored, or is listed as left out.
A new field needs a row here."""

import json
from dataclasses import fields, replace

import msgspec
import pytest

from node.cli.backup.restore import rebuild
from node.cli.backup.restore.omissions import omissions
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.records import NOT_EXPORTED, Group, RepositoryRecord, User
from node.records.catalog.repositories import Entry, Listing, Outpost, entry_tag
from node.service.read.reads import Consistency
from tests.integration.cli.backup.rollbacks import operator

HISTORY = "the push history"
NODES = "the nodes, the regions"
RESTORED = None

REGISTER = {
    **dict.fromkeys(("exists", "head", "refs", "files", "locks", "chosen_format"), RESTORED),
    **dict.fromkeys(
        (
            "repository",
            "name",
            "position",
            "deleted_at_version",
            "packs",
            "marked",
            "dropped",
            "labeled",
        ),
        HISTORY,
    ),
    "voters": NODES,
}
LISTING = {
    "name": RESTORED,
    **dict.fromkeys(("nodes", "placed_by"), NODES),
    **dict.fromkeys(("follows", "last", "pending", "revision"), HISTORY),
    **dict.fromkeys(("state", "settings", "until_ms"), "acme/gone: it was in the trash"),
    **dict.fromkeys(("outposts", "outpost_of"), "acme/shop: its outpost in eu"),
    "home": "acme/shop: its home region eu",
    "leads_to": "acme/shop: the redirect from acme/fork",
}


def test_every_field_of_a_register_and_a_listing_is_accounted_for():
    assert {field.name for field in fields(Register)} == REGISTER.keys()
    assert {*Listing.__struct_fields__, *Entry.__struct_fields__} - {"listing"} == LISTING.keys()


@pytest.mark.parametrize(
    ("name", "kind", "field"),
    [
        (name, kind, field)
        for name, kind, struct in (
            ("acme/web", {}, RepositoryRecord),
            ("ada", {"kind": "user"}, User),
            ("acme", {"kind": "group"}, Group),
        )
        for field in struct.__struct_fields__
        # These are no settings: they say where long lists are stored, that a restore runs, and
        # where other settings come from.
        if field not in ("parts", "unfinished", "imported", "email_issuer", *NOT_EXPORTED)
    ],
)
def test_every_field_of_an_access_record_is_listed_unless_it_was_restored(name, kind, field):
    saved = {name: kind | {field: {"label": {"some": ["value"]}}}}
    assert len(list(omissions(saved, {name: kind}, ["acme/web"], accounts=True))) == 1
    assert list(omissions(saved, saved, ["acme/web"], accounts=True)) == []


@pytest.mark.long
async def test_a_restore_into_another_cluster_restores_or_lists_everything(
    tmp_path, capsys, monkeypatch
):
    async def shop(op):
        name = op.site.service.access.state.lists.resolve(RepositoryName.parse("acme/shop"))
        register = await op.site.service.reads.read(name, Consistency.LINEARIZABLE)
        tables = {"refs": dict(register.refs), "files": set(register.files)}
        return replace(register, **tables, locks=dict(register.locks)), str(name)

    def in_a_region(*arguments):
        """Adds what only a cluster with two regions could have saved."""
        lists = lists_in(*arguments)
        listing = msgspec.structs.replace(
            lists.get("acme/fork"), home="eu", outposts=(Outpost("eu", "acme/fork-eu"),)
        )
        return lists.updated({entry_tag("acme/fork"): msgspec.json.encode(Entry(listing))})

    async with operator(tmp_path / "old", capsys) as op:
        tip = await op.site.create("acme/web", {"file": "1"})
        await op.site.commit("acme/web", {"file": "2"}, branch="trunk")
        await op.site.create("acme/gone")
        for line in (
            "fork acme/web acme/fork",
            "rename acme/fork acme/Shop",
            "delete acme/gone --yes",
        ):
            await op.shell.run(f"repo {line}")
        assert (await op.shell.rest("PATCH", "/repos/acme/shop", {"head": "refs/heads/trunk"})).ok
        assert (
            await op.shell.rest(
                "POST", f"/api/v3/repos/acme/shop/statuses/{tip}", {"state": "failure"}
            )
        ).ok
        await op.lock("acme/shop", "logo.psd")
        await op.large_file("PUT", "acme/shop", b"logo")
        await op.run("backup")
        before, name = await shop(op)

    lists_in = rebuild.lists_in
    monkeypatch.setattr(rebuild, "lists_in", in_a_region)
    async with operator(tmp_path / "new", capsys) as new:
        left_out = "\n".join(
            json.loads((await new.shell.run(f"restore '{op.backups}' --json")).out)["left_out"]
        )
        after, restored_name = await shop(new)
    assert restored_name == name == "acme/Shop"
    for field in (field for field, words in REGISTER.items() if words is RESTORED):
        assert getattr(after, field) == getattr(before, field), field
    for words in filter(
        None,
        (
            *REGISTER.values(),
            *LISTING.values(),
            "acme/shop: the record that it is a fork of acme/web",
        ),
    ):
        assert words in left_out
