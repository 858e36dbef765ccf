"""Every long test that CI can afford is in exactly one share, and the ID of a commit chooses the
share."""

from dataclasses import dataclass

from tests.support import long_shares


@dataclass(frozen=True)
class Item:
    nodeid: str
    marks: tuple = ("long",)

    def get_closest_marker(self, name):
        return name in self.marks


def test_successive_commits_run_every_long_test_once_and_all_other_tests_every_time():
    long = [Item(f"test_a.py::test_a[{number:02}]") for number in range(14)]
    quick = Item("test_b.py::test_b", ())
    runs = [[quick, *reversed(long)] for _ in range(4)]
    printed = [
        long_shares.keep_share(items, f"{number:040x}") for number, items in enumerate(runs, 16)
    ]
    assert all(quick in items for items in runs)
    assert sorted(item.nodeid for items in runs for item in items if item != quick) == [
        item.nodeid for item in long
    ]
    assert printed[3][0].startswith("long tests: share 4 of 4;")
    assert printed[3][1:] == [f"  {item.nodeid}" for item in long[12:]]


def test_a_test_that_runs_alone_gets_its_own_share_and_one_that_is_too_long_gets_none():
    items = [
        Item("a::costly"),
        Item("b::cheap[1]"),
        Item("b::cheap[2]@group"),
        Item("c::lonely", ("long", "alone")),
    ]
    seconds = {
        "a::costly": 2 * long_shares.SHARE_S,
        "b::cheap": 1,
        "c::lonely": long_shares.SHARE_S // long_shares.WORKERS,
    }
    assert long_shares.shares(items, seconds) == [items[1:3], items[3:]]
