"""The log checker detects wrong field types and leaked secrets."""

from pathlib import Path

import pytest

from node.access import operators
from tests.support.log_fields import flaws


@pytest.mark.parametrize(
    ("line", "count"),
    [
        ('{"event": "a", "ms": 1.5, "up": true, "found": ["b"], "reason": null}', 0),
        ('{"ms": "1"}', 1),
        ('{"repositories": ["a/b"], "reason": 7}', 2),
        ('{"reason": "gqt_' + "a" * 40 + '"}', 1),
        ('{"reason": "' + operators.PREFIX + "a" * 40 + '"}', 1),
        ("no route to amqp://node-1:secret@broker/", 1),
    ],
)
def test_a_field_of_another_type_and_a_secret_are_found(tmp_path: Path, line: str, count: int) -> None:
    (tmp_path / "log").write_text(line)
    assert len(list(flaws(tmp_path / "log"))) == count
