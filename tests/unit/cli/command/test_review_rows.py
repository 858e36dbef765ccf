"""The words of the report on reviews."""

from node.records.pulls.report_rows import evidence


def test_a_row_without_pushers_claims_only_that_none_are_recorded():
    row = {"author": "bob", "pushers": [], "approvers": ["carol"], "statuses": [], "detail": ""}
    assert evidence(row) == "by bob; pushers: none recorded; approvers: carol; statuses: none"
