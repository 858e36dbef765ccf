"""The records of merge settings, and of the address for commits."""

import pytest

from node.records.access.records import (
    Group,
    RecordRefused,
    RepositoryRecord,
    User,
    check_level,
    encode,
)


@pytest.mark.parametrize(
    "record",
    [
        RepositoryRecord(forbidden_methods=("merge",)),
        Group(delete_merged_branches=True),
        User(commit_email="ada@example.org"),
    ],
)
def test_a_choice_is_stored_only_at_a_level_that_every_node_can_read(record):
    check_level(record, 10)
    with pytest.raises(RecordRefused, match="needs cluster level 10"):
        check_level(record, 9)


def test_the_defaults_are_not_stored():
    assert encode(RepositoryRecord(forbidden_methods=(), delete_merged_branches=False)) == b"{}"
