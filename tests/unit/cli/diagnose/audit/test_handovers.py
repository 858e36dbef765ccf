"""Tests ``gitquorum audit`` after handovers and a rename.
One node joined later and is missing from the ``members`` setting."""

import asyncio
import json
from dataclasses import replace

import pytest

from node.cli.command.audit.writers import Json
from node.cli.command.output import Output
from node.cli.diagnose.audit.audit import proofs_for
from node.cli.diagnose.audit.cluster import list_blobs
from node.cli.diagnose.audit.history import AuditedHistory
from node.cli.diagnose.audit.proof import Proofs
from node.cli.diagnose.journals import reading
from node.common import period
from node.common.period import Period
from node.config import Config
from node.records.access.archive import tags_by_blob
from node.records.access.log import blobs_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import ENTRY_PREFIX
from tests.support.audit import Recorded, keep, lines, run
from tests.support.in_process.partial_copies import Placed
from tests.support.in_process.runtime import A, B, simulated


@simulated
async def live(recorded):
    async with Placed(3) as cluster:
        await cluster.make("bob/web")
        await cluster.add_node()
        await cluster.drain(B)
        await cluster.rebalanced()
        await cluster[A].service.nodes.remove("operator", B)
        await cluster.make("bob/later", "bob/elsewhere")
        await cluster.rename("bob/web", "bob/site")
        await cluster.settle(2)
        for key in ("bob/later", "bob/web", ACCESS_REPOSITORY.key):
            recorded.entries += await cluster[A].journal.history(key, 0, 100)
        wanted = set().union(
            *(blobs_of(entry.change) | list_blobs(entry.change) for entry in recorded.entries)
        )
        recorded.blobs = await cluster[A].store.reader.read_blobs(str(ACCESS_REPOSITORY), wanted)
        recorded.config = cluster.config(A)
        recorded.joined = cluster.config("node-4")
        recorded.nodes = cluster[A].runtime.nodes.current


@pytest.fixture(scope="module")
def recorded():
    made = Recorded()
    live(made)
    return made


def own_lines(recorded, disk, capsys):
    """Returns the audit of the repository, without the changes of rights."""
    shown = lines(recorded, disk, capsys, repository="bob/site")
    return [each for each in shown if each["repository"] == "bob/web"]


def test_the_audit_verifies_history_across_handovers(recorded, tmp_path, capsys):
    asyncio.run(keep(recorded.entries, tmp_path))
    assert run(recorded, tmp_path, Json()) == 0
    printed = capsys.readouterr()
    result = json.loads(printed.out)
    assert result["disk"]["elsewhere"] == ["bob/elsewhere"]
    assert "does not store bob/elsewhere" in printed.err
    assert [
        each["change"].split(",")[0] for each in result["changes"] if each["what"] == f"node {B}"
    ] == [
        "active",
        "draining",
        "removed",
    ]
    first, *_, handover, last = (each["change"] for each in own_lines(recorded, tmp_path, capsys))
    assert first == "created"
    assert last == "renamed: bob/web → bob/site"
    assert handover.endswith("→ node-1 node-3 node-4")


@pytest.mark.parametrize(
    ("damage", "proven"), [(lambda _: None, True), (lambda each: replace(each, votes=()), False)]
)
def test_the_audit_accepts_new_voters_only_if_the_handover_has_a_valid_certificate(
    recorded, tmp_path, capsys, damage, proven
):
    entries = [
        replace(each, certificate=damage(each.certificate))
        if each.change.handover and each.change.repository == "bob/web"
        else each
        for each in recorded.entries
    ]
    asyncio.run(keep(entries, tmp_path))
    problems = [each["problem"] for each in own_lines(recorded, tmp_path, capsys)]
    assert [not problem for problem in problems] == [True, *[proven] * (len(problems) - 1)]


@pytest.mark.parametrize(
    ("first", "joined", "proven"), [(0, False, True), (2, True, True), (2, False, False)]
)
def test_the_audit_does_not_trust_founder_keys_read_from_the_audited_disk(
    recorded, tmp_path, first, joined, proven
):
    asyncio.run(keep(recorded.entries, tmp_path))
    config = Config(
        **{
            **dict(recorded.joined),
            "members": recorded.joined.members[first:],
            "existing_cluster": joined,
        }
    )
    proofs = proofs_for(config, recorded.nodes, (), Output())
    with reading(tmp_path) as journal:
        history = AuditedHistory(journal)
        proofs.read_lists(history, lambda oids: recorded.blobs)
        assert {not each.flaw for each in proofs.changes(history)} == {proven}


@pytest.mark.parametrize("is_forged", [False, True])
def test_an_audit_of_a_period_verifies_the_handovers_before_it(
    recorded, tmp_path, capsys, monkeypatch, is_forged
):
    entries = [
        replace(each, certificate=replace(each.certificate, votes=()))
        if is_forged and each.change.handover
        else each
        for each in recorded.entries
    ]
    asyncio.run(keep(entries, tmp_path))
    monkeypatch.setattr(period, "NEIGHBORS", 1)
    flaws = run(recorded, tmp_path, Json(), period=Period(since_ms=2**45), quick=True)
    assert bool(flaws) == is_forged
    assert ("all of its history" in capsys.readouterr().err) == is_forged


def test_the_audit_finds_list_entries_that_were_archived_meanwhile(recorded, tmp_path):
    asyncio.run(keep(recorded.entries, tmp_path))
    changes = [
        each.change for each in recorded.entries if each.change.repository == ACCESS_REPOSITORY.key
    ]
    named = {each.position.version: tags_by_blob(each) for each in changes}
    named[max(named) + 1] = recorded.blobs  # a change during the audit replaces everything

    def from_archives(wanted):
        return {
            oid: recorded.blobs[oid] for oid, version in wanted.items() if oid in named[version]
        }

    for read in (Proofs.read_lists, Proofs.read_present):
        proofs = Proofs(recorded.config)
        with reading(tmp_path) as journal:
            read(proofs, AuditedHistory(journal), from_archives)
        assert proofs.lists.name_of("bob/web") == "bob/site"
        assert not proofs.unreadable


@pytest.mark.parametrize("since_ms", [0, 2**45])
def test_the_audit_reports_a_list_entry_that_it_cannot_read(
    recorded, tmp_path, capsys, monkeypatch, since_ms
):
    asyncio.run(keep(recorded.entries, tmp_path))
    monkeypatch.setattr(period, "NEIGHBORS", 1)
    for entry in recorded.entries:
        for oid, tag in tags_by_blob(entry.change).items():
            if tag.startswith(ENTRY_PREFIX):
                monkeypatch.delitem(recorded.blobs, oid, raising=False)
    assert run(recorded, tmp_path, Json(), period=Period(since_ms=since_ms), quick=True)
    assert f"the record {ENTRY_PREFIX}" in capsys.readouterr().out
