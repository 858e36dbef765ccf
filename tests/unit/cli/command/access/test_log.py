"""``gitquorum access log`` prints its pages as they arrive."""

import json
from datetime import datetime
from unittest.mock import Mock

import pytest

from node.cli.client.errors import CommandError
from node.cli.command.access import log
from node.cli.command.output import Output

CHANGE = {
    "at": "2027-06-01T08:15:30Z",
    "actor": "ada/laptop",
    "record": "bob",
    "before": None,
    "after": {"kind": "user"},
    "problem": "",
}


def page(*changes, is_last=False, notes=()):
    link = "" if is_last else '</access/log?since=1>; rel="next"'
    return Mock(link=link, require=lambda *_: {"changes": changes, "notes": notes})


@pytest.mark.parametrize("count", [0, 2])
def test_the_pages_form_one_json_document(monkeypatch, capsys, count):
    get = Mock(side_effect=[page(CHANGE)] * count + [page(is_last=True, notes=["a wrong clock"])])
    monkeypatch.setattr(log, "get", get)
    log.show("", None, Output(as_json=True), since=datetime.fromisoformat("2027-06-01"))
    assert capsys.readouterr() == (json.dumps([CHANGE] * count, indent=2) + "\n", "a wrong clock\n")
    assert get.call_args_list[0].args[1] == "/access/log?from=2027-06-01T00%3A00%3A00Z"


def test_rows_are_printed_before_the_last_page_and_stay_aligned(monkeypatch, capsys):
    pages = [page(CHANGE), page({**CHANGE, "actor": "eve/ci"}), CommandError("no quorum")]
    monkeypatch.setattr(log, "get", Mock(side_effect=pages))
    monkeypatch.setattr(log, "ROWS_AT_ONCE", 1)
    with pytest.raises(CommandError):
        log.show("", None, Output())
    assert capsys.readouterr().out.splitlines()[1:] == [
        "2027-06-01 08:15:30  ada/laptop  bob     added a user",
        "2027-06-01 08:15:30  eve/ci      bob     added a user",
    ]
