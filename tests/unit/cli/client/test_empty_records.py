"""A repository without a record has no settings, unless the token may not see them."""

from types import SimpleNamespace

import pytest

from node.cli.client import records
from node.cli.client.errors import CommandError
from node.records.access.rules import Right


def record_for(monkeypatch, may):
    who = {"access": "tokens", "name": "somebody", "may": str(may)}
    monkeypatch.setattr(records, "records", lambda *_, **__: {})
    monkeypatch.setattr(records, "_present_name", lambda _, name: name)
    monkeypatch.setattr(records, "get", lambda *_: SimpleNamespace(body_as=lambda _: who))
    return records.record("http://node", "acme/web")


@pytest.mark.parametrize("may", [Right.ADMIN, Right.OPERATOR])
def test_an_admin_and_an_operator_get_an_empty_record(monkeypatch, may):
    assert record_for(monkeypatch, may) == {}


def test_a_read_token_is_refused(monkeypatch):
    with pytest.raises(CommandError, match="cannot see the settings"):
        record_for(monkeypatch, Right.READ)
