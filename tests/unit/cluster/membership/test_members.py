"""A node does not become ready if its ``members`` setting contradicts the cluster's data."""

import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from node.common.ports.errors import MembersChanged
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.journal import SqliteJournal
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated
from tests.support.values.journal import ME, MEMBERS, commit, create

FIVE = VoterSet.of([*MEMBERS.nodes, "node-4", "node-5"])
CREATED = replace(create(), voters=MEMBERS)


async def start(data, members, *changes):
    journal = SqliteJournal.open(data, node=ME, cluster="test", members=members)
    for change in changes:
        await journal.write(commit(change), at_ms=1)
    await journal.close()
    return journal


@pytest.mark.parametrize("edited", [FIVE, VoterSet.of([A]), VoterSet.of([A, B, "node-9"])])
async def test_a_node_refuses_to_start_with_an_edited_member_list(tmp_path, edited):
    await start(tmp_path, MEMBERS, CREATED)
    with pytest.raises(MembersChanged, match=r"data has node-1, node-2, node-3\. .*gitquorum node"):
        await start(tmp_path, edited)
    journal = await start(tmp_path, MEMBERS)
    assert journal.sequence == 1
    assert journal.epochs.member_record.state is not MemberState.REJOINING


@pytest.mark.parametrize("members", [MEMBERS, FIVE])
async def test_either_member_list_is_accepted_if_old_data_contains_two_lists(tmp_path, members):
    await start(tmp_path, None, CREATED, replace(create("t-2", repository="bob/late"), voters=FIVE))
    assert (await start(tmp_path, members)).sequence == 2


async def test_a_damaged_row_is_not_mistaken_for_an_edited_member_list(tmp_path):
    await start(tmp_path, MEMBERS, CREATED)
    with closing(sqlite3.connect(tmp_path / ".journal/journal.sqlite")) as db, db:
        db.execute("UPDATE registers SET voters = replace(voters, 'node-3', 'node-7')")
    assert (await start(tmp_path, MEMBERS)).sequence == 1


@simulated
async def test_new_nodes_do_not_create_a_cluster_until_their_member_lists_agree():
    cluster = InProcessCluster()
    await cluster[B].start()
    await cluster[C].start()
    three = cluster.members
    cluster.members = cluster.members[:2]
    await cluster[A].start()
    await cluster.settle(5)
    assert {cluster[node].runtime.membership.view().member_state for node in (A, B, C)} == {"new"}
    assert "node-1 has the members node-1, node-2;" in cluster[A].runtime.membership.refusal
    await cluster[A].crash()
    cluster.members = three
    await cluster[A].start()
    await cluster.settle(5)
    assert all(cluster[node].service.status.state().write_ready for node in (A, B, C))
    await cluster.__aexit__()
