"""Every long test that CI can afford is in exactly one share, and the ID of a commit chooses the
share."""

from collections import Counter
from dataclasses import dataclass

from tests.support import long_shares


@dataclass(frozen=True)
class Item:
    nodeid: str
    marks: tuple = ("long",)

    def get_closest_marker(self, name):
        return name in self.marks


def test_successive_commits_run_every_long_test_and_all_other_tests_every_time(monkeypatch):
    brief = [Item(f"a::brief[{number:02}]") for number in range(40)]
    costly = [Item(f"b::costly[{number:02}]") for number in range(14)]
    quick = Item("c::quick", ())
    seconds = {
        "a::brief": long_shares.BRIEF_SHARE_S // 20,
        "b::costly": long_shares.COSTLY_SHARE_S // 4,
    }
    monkeypatch.setattr(long_shares, "read_seconds", lambda: seconds)

    runs = [[quick, *reversed(costly), *brief] for _ in range(4)]
    printed = [
        long_shares.keep_share(items, f"{number:040x}") for number, items in enumerate(runs, 16)
    ]

    assert Counter(item for items in runs for item in items) == {
        quick: 4,
        **dict.fromkeys(brief, 2),
        **dict.fromkeys(costly, 1),
    }
    assert printed[3][:-1] == [
        "long tests: share 2 of 2 of the brief ones",
        "long tests: share 4 of 4 of the costly ones",
        *(f"  {item.nodeid}" for item in costly[12:]),
    ]
    assert printed[3][-1].endswith(f"--long-share {19:040x}")


def test_a_test_can_be_kept_out_of_all_shares():
    kept_out = Item("a::test", ("long", "in_no_share"))
    assert long_shares.shares([kept_out], {"a::test": 1}) == ([], [])


def test_the_brief_tests_of_a_file_are_spread_over_shares_of_about_equal_cost():
    seconds = {
        f"{file:02}::test_{number}": 1 + (file + 7 * number) % long_shares.BRIEF_S
        for file in range(20)
        for number in range(10)
    }
    brief, costly = long_shares.shares([Item(name) for name in seconds], seconds)

    assert not costly
    assert len(brief) > 1
    for share in brief:
        cost_s = sum(seconds[item.nodeid] for item in share)
        assert cost_s <= long_shares.BRIEF_SHARE_S + long_shares.BRIEF_S
        assert len({item.nodeid.partition("::")[0] for item in share}) >= 15


def test_no_share_of_costly_tests_exceeds_its_limit():
    limit_s = long_shares.COSTLY_SHARE_S
    container = [Item(f"a::container[{number}]@group", ("long", "container")) for number in (1, 2)]
    alone = Item("b::alone", ("long", "alone"))
    unmeasured = [Item("c::unmeasured[1]"), Item("c::unmeasured[2]")]
    too_costly = [Item("d::too_long"), Item("e::too_long_alone", ("long", "alone"))]
    seconds = {
        "a::container": 1,
        "b::alone": limit_s // long_shares.WORKERS,
        "d::too_long": limit_s + 1,
        "e::too_long_alone": limit_s // 2,
    }

    brief, costly = long_shares.shares([*container, alone, *unmeasured, *too_costly], seconds)

    assert not brief
    assert costly == [container, [alone], unmeasured[:1], unmeasured[1:]]
