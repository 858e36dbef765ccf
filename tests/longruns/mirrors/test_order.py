"""The check of the order can fail."""

from itertools import pairwise

from tests.longruns.mirrors.order import ZERO, Write, violations


def writes(*values):
    return [Write("main", old, new) for old, new in pairwise((ZERO, *values))]


SOURCE = writes("a", "b", ZERO, "c")


def test_a_target_may_skip_values():
    assert violations(SOURCE, writes("b", "c"), {"main": "c"}) == []


def test_a_ref_that_went_back_is_found_although_it_ends_equal():
    (found,) = violations(SOURCE, writes("b", "a", "c"), {"main": "c"})
    assert "from b to a" in found


def test_a_late_deletion_is_found():
    assert violations(SOURCE, writes("c", ZERO), {})


def test_an_incomplete_record_is_found():
    assert violations(SOURCE, SOURCE[1:], {"main": "c"})
    assert violations(SOURCE, SOURCE[:-1], {"main": "c"})
