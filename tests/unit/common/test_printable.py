"""User-supplied text cannot inject control sequences or formulas into terminals, spreadsheets or
git's output."""

import csv
from unittest.mock import AsyncMock

import pytest
from rich.console import Group

from api.git.report_status import report
from api.git.side_band import SideBand
from node.__main__ import main
from node.cli.command.audit.writers import Csv
from node.cli.command.output import Output, facts, table
from node.cli.diagnose.audit.lines import FIELDS
from node.common.ports.errors import NodeError
from node.common.text.printable import printable
from tests.support.fakes.canned_server import Server, answering

RAW = "\x1b[2J\x9b1m\u202e\x07[/bold]:key:"
SHOWN = r"\x1b[2J\x9b1m\u202e\x07[/bold]:key:"


@pytest.mark.parametrize(
    "text", ["Zoë", "日本語\u3000です", "می\u200cروم", "👩\u200d💻", "10\xa0km"]
)
def test_ordinary_text_is_unchanged(text):
    assert printable(text) == text


def test_every_kind_of_command_output_is_escaped(capsys):
    output = Output()
    output.progress(RAW)
    output.warning(RAW)
    output.result(None, RAW)
    output.result(None, Group(RAW, table([RAW], [[RAW]]), facts({RAW: RAW})))
    assert "".join(capsys.readouterr()).split() == [SHOWN] * 8


def test_a_description_cannot_control_the_terminal_or_forge_a_row(capsys):
    with answering(Server(otherwise=lambda _: (200, {"about": f"{RAW}\npublic"}, {}))) as node:
        node.answer("GET /repos/ada/web/missing-files?limit=1", 404, {})
        assert main(["repo", "show", "ada/web", "--node", node.url]) == 0
        assert f"{SHOWN}\\npublic" in capsys.readouterr().out
        node.answer("GET /repos/ada/web", 403, {"detail": RAW})
        assert main(["repo", "show", "ada/web", "--node", node.url]) == 1
        assert SHOWN in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "cell"),
    [
        (RAW, SHOWN),
        ("x;=1+1;y", "x;'=1+1;y"),
        ("@SUM(1)", "'@SUM(1)"),
        ("a\t=1", r"a\t=1"),
        ("a-b", "a-b"),
    ],
)
def test_csv_output_escapes_formulas_regardless_of_the_separator(capsys, text, cell):
    Csv().line(dict.fromkeys(FIELDS, "") | {"what": text})
    lines = capsys.readouterr().out.splitlines()
    assert next(csv.DictReader(lines))["what"] == cell
    assert (f'"{cell}"' in lines[1]) == (";" in text)


async def test_a_push_response_keeps_colors_but_drops_other_control_sequences():
    exchange = AsyncMock(started=False)
    refusal = report([], NodeError(RAW), atomic=False, url="")
    await SideBand(exchange, enabled=True, quiet=False).finish(refusal, f"\x1b[31m{RAW}")
    sent = exchange.answer.call_args.args[2].decode()
    assert f"\x02\x1b[31m{SHOWN}\n" in sent
    assert f"unpack {SHOWN}\n" in sent
