"""The words of the report on reviews."""

from node.pulls.report_rows import evidence


def test_pushers_that_a_restore_has_forgotten_are_shown_as_unknown():
    row = {"author": "bob", "pushers": [], "approvers": ["carol"], "statuses": []}
    assert evidence(row) == "by bob; pushers: unknown; approvers: carol; statuses: none"
