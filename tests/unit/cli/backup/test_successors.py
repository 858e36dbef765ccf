"""Finding what recoveries have made of a repository costs the same however many repositories there
are."""

from types import SimpleNamespace
from unittest.mock import Mock

from node.cli.backup.restore import identity
from node.records.catalog.recovery_edits import may_succeed, successor_id
from node.records.catalog.repository_edits import SEGMENT_MAX


def test_successors_are_found_without_reading_the_whole_list_for_each_repository(monkeypatch):
    names = [f"acme/web-{number}" for number in range(50)] + [
        f"acme/{'x' * (SEGMENT_MAX - spare)}" for spare in (0, 14, 20)
    ]
    states = {}
    for name in names:
        once = successor_id(name, name)
        states |= {
            name: "abandoned",
            once: "abandoned",
            successor_id(once, once): "live",
        }
    listed = [SimpleNamespace(id=key, name=key, state=state) for key, state in states.items()]
    monkeypatch.setattr(identity, "all_copies", lambda *_, **__: listed)
    asked = Mock(wraps=may_succeed)
    monkeypatch.setattr(identity, "may_succeed", asked)
    found = identity.RepositoryMatcher(Mock(), Mock())
    for name in names:
        expected = sorted(
            key for key, state in states.items() if state == "live" and may_succeed(key, name)
        )
        assert found.successors(name) == expected != []
    assert asked.call_count < 3 * len(names)
