"""A peer's refusal of a newer envelope is recognized, however its release formats JSON."""

import json

import pytest

from broker.http_peer import _refusal


@pytest.mark.parametrize("separators", [(",", ":"), (", ", ": ")])
@pytest.mark.parametrize(
    ("detail", "expected"),
    [("wrong version: 7", True), ('unknown: "detail": "wrong version: 7', False)],
)
def test_a_refused_version_is_recognized_with_and_without_spaces(separators, detail, expected):
    body = json.dumps({"status": 400, "detail": detail}, separators=separators).encode()
    assert _refusal("node-3", "ping", 400, body).wrong_version is expected
