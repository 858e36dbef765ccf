"""Compares two-layer tables with plain dictionaries. Set ``UPDATES=1000000`` for a longer run."""

import cProfile
import os
import random
from collections import Counter
from dataclasses import replace

import pytest

from node.protocol.consensus.batch import Pending, form
from node.protocol.model.ids import RefName
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.table import SMALL_MAX
from tests.simulation.scenarios.values import oid
from tests.support.values.machines import ACCESS_REPOSITORY, submitted


def name(number: int) -> RefName:
    return RefName(f"refs/heads/{number % 7}/{number % 1009}/{number}")


@pytest.mark.slow
@pytest.mark.parametrize("names", [50, 3 * SMALL_MAX // 2, 6 * SMALL_MAX])
def test_a_table_equals_a_dictionary_after_random_updates(names: int) -> None:
    chance = random.Random(names)
    table = RefTable()
    plain = dict[RefName, Ref]()
    values = [None, Ref(oid("a")), Ref(oid("b"), oid("c"))]
    kept = [(table, {})]
    for step in range(1, int(os.environ.get("UPDATES", "20000")) // 4 + 1):
        changes = {name(chance.randrange(names)): chance.choice(values) for _ in range(4)}
        table = table.changed(changes)
        for ref, value in changes.items():
            plain.pop(ref, None)
            plain |= {ref: value} if value else {}
            assert table.get(ref) == value
            assert (ref in table) == (value is not None)
        assert len(table) == len(plain)
        if step % 1000 == 0:
            kept = [*kept[-9:], (table, dict(plain))]
    for table, plain in kept:  # each earlier table must be unaffected by later updates
        assert dict(table.items()) == {ref: table[ref] for ref in table} == plain
        assert table.sum == RefTable(plain).sum
        assert table.folders == Counter(ref.rsplit("/", up)[0] for ref in plain for up in (1, 2))


def test_the_checksum_covers_the_name_the_value_and_the_peeled_value() -> None:
    a = oid("a")
    b = oid("b")
    one = name(1)
    two = name(2)
    tables = [
        {},
        {one: Ref(a)},
        {two: Ref(a)},
        {one: Ref(b)},
        {one: Ref(a, b)},
        {one: Ref(a), two: Ref(b)},
    ]
    assert len({RefTable(table).sum for table in (*tables, {one: Ref(b), two: Ref(a)})}) == 7


def test_the_cost_of_adding_a_branch_does_not_grow_with_the_number_of_refs() -> None:
    def calls(refs: int) -> int:
        main = {ACCESS_REPOSITORY.head: Ref(oid("a"))}
        register = replace(
            ACCESS_REPOSITORY,
            refs=RefTable(main | {name(number): Ref(oid("a")) for number in range(refs)}),
        )
        with cProfile.Profile() as profile:
            change = form(register, [Pending.of(submitted("t1", branch="3/new/one"))]).change
            assert change is not None
            assert register.refuses(change) is None
            assert register.applied(change).value == change.value
        return sum(entry.callcount for entry in profile.getstats())

    assert calls(20_000) <= 1.2 * calls(100)
