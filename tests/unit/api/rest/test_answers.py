"""The types that routes and commands share."""

import subprocess
import sys
from datetime import UTC, date, datetime, timedelta, timezone
from pathlib import Path
from typing import get_args

import pytest

from api.rest.answers import time_text
from node.common.answers import records
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.hooks.hooks import Deleted
from node.records.access.records import NOT_EXPORTED, Job, Record
from node.records.access.unfinished import UnfinishedRun
from tests import ROOT

READER = """from typing import NotRequired, TypedDict

class Answer(TypedDict):
    new_name: NotRequired[int]

def read(answer: Answer) -> int:
    answer.get("old_name")
    return answer.get("new_name", 0)
"""


@pytest.mark.parametrize(
    ("shown", "stored"),
    [
        (records.ShownToken, Token),
        (records.ShownKey, Key),
        (records.ShownJob, Job),
        (records.ShownDeletion, Deleted),
        (records.ShownRun, UnfinishedRun),
    ],
)
def test_an_entry_of_a_record_is_shown_with_the_fields_that_it_stores(shown, stored) -> None:
    assert set(shown.__annotations__) == set(stored.__struct_fields__)


def test_a_record_is_shown_with_the_fields_of_all_kinds_except_the_internal_ones() -> None:
    stored = {field for kind in get_args(Record) for field in kind.__struct_fields__}
    derived = {"kind", "events", "unconfirmed_email", "muted_count"}
    assert set(records.ShownRecord.__annotations__) == stored - {"parts", *NOT_EXPORTED} | derived


@pytest.mark.parametrize(
    ("time", "text"),
    [
        (None, None),
        (date(2027, 3, 17), "2027-03-17"),
        (datetime(2027, 3, 17, 1, 2, 3, tzinfo=UTC), "2027-03-17T01:02:03Z"),
        (datetime(2027, 3, 17, 1, 2, 3, 456_000, UTC), "2027-03-17T01:02:03.456000Z"),
        (
            datetime(2027, 3, 17, 1, 2, 3, tzinfo=timezone(timedelta(hours=2))),
            "2027-03-17T01:02:03+02:00",
        ),
    ],
)
def test_times_have_the_format_of_earlier_releases(time, text) -> None:
    assert time_text(time) == text


@pytest.mark.long
def test_mypy_reports_an_optional_lookup_of_a_renamed_field(tmp_path: Path) -> None:
    (tmp_path / "mypy.ini").write_text(
        f"[mypy]\nstrict = true\nplugins = {ROOT / 'tools' / 'mypy_keys.py'}\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "-c", READER], cwd=tmp_path, capture_output=True, text=True
    )
    assert [line.split(":")[1] for line in done.stdout.splitlines() if ": error:" in line] == [
        "7"
    ], done
