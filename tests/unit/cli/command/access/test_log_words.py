"""The access log says what has changed, also where a setting's text stays the same."""

import pytest

from node.records.access.descriptions import words


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ({"sha256": "1", "by": "ada/a"}, {"sha256": "2", "by": "eve/b"}, "a new secret"),
        ({"sha256": "1", "by": "ada/a"}, {"sha256": "1", "by": "eve/b"}, "attributed to eve/b"),
        ({"by": "ada/a"}, {"by": "eve/b"}, "attributed to eve/b"),
        ({"by": "ada/a"}, {}, "changed"),
    ],
)
def test_only_another_hash_is_a_new_secret(before, after, said):
    records = ({"tokens": {"ci": each}} for each in (before, after))
    assert list(words(*records)) == [f"token ci: {said}"]


def test_an_empty_list_in_a_rule_is_nobody():
    after = {"protect": {"HEAD": {"force": [], "approvals": 0}}}
    assert list(words({}, after)) == ["protect HEAD: force by nobody, approvals 0"]
