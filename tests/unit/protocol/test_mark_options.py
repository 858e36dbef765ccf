"""A mark stores an admin's options in a form that needs no cluster level."""

import pytest

from node.protocol.model.change import Request
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.mark_options import MarkOptions

MARK = Request(TxnId("0" * 32), "ada", NodeId("node-1"), 0)


@pytest.mark.parametrize("drops_orphans", [False, True])
def test_options_are_read_as_they_were_stored(drops_orphans: bool) -> None:
    options = MarkOptions(drops_orphans)
    assert MarkOptions.of(options.stored_in(MARK)) == options


def test_the_default_options_leave_a_mark_unchanged() -> None:
    assert MarkOptions().stored_in(MARK) == MARK


def test_the_stored_form_of_a_request_for_orphans_does_not_change() -> None:
    assert MarkOptions(drops_orphans=True).stored_in(MARK).key == f"orphans {MARK.txn}"
