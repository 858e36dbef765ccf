"""An edit gives exactly its text, and keeps the rest of a file as its author has saved it."""

import codecs
import random
from typing import NamedTuple

import pytest

from node.service.workers.objects.calls import Refused
from node.service.workers.objects.text_files import Edit, TextFile, edited
from tests.support.saved_files import FORMS, random_edits, random_lines


@pytest.mark.parametrize("form", FORMS, ids=str)
def test_edits_give_the_file_that_an_editor_would_save(form):
    chance = random.Random(str(form))
    for _ in range(25):
        lines = random_lines(chance, form)
        edits = random_edits(chance, form, lines)
        raw = form.saved(lines)
        assert TextFile(raw).lines == lines
        result = edited(raw, [Edit(*each) for each in chance.sample(edits, len(edits))])
        assert result == form.after(lines, edits), (raw, edits)


class Case(NamedTuple):
    raw: bytes
    edit: Edit
    result: bytes


CASES = {
    "mixed ends": Case(b"a\r\nb\nc\r\n", Edit(1, 3, ["a", "B", "x", "c"]), b"a\r\nB\nx\nc\r\n"),
    "a stray byte": Case(
        "éé\n".encode() + b"\xff\n", Edit(1, 2, ["ü", "\ufffd"]), "ü\n".encode() + b"\xff\n"
    ),
    "other line breaks": Case(b"a\x0cb\rc\nd\n", Edit(2, 2, ["e"]), b"a\x0cb\rc\ne\n"),
    "an empty file": Case(b"", Edit(1, 0, ["a"]), b"a\n"),
    "an empty last line": Case(b"a\r\nb", Edit(2, 2, [""]), b"a\r\n\r\n"),
    "a line after the last": Case(b"a\r\nb", Edit(3, 2, ["c"]), b"a\r\nb\r\nc"),
    "the mark alone": Case(codecs.BOM_UTF8 + b"a\n", Edit(1, 1, []), codecs.BOM_UTF8),
    "one word in Latin-1": Case(b"caf\xe9\n", Edit(1, 1, ["café à ß"]), b"caf\xe9 \xe0 \xdf\n"),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_unusual_files_keep_their_bytes(case):
    assert edited(case.raw, [case.edit]) == case.result


@pytest.mark.parametrize(
    ("raw", "edits", "reason"),
    [
        ("Grüße aus München\n".encode("latin-1"), [(1, 1, ["a → b"])], "1252, which has no '→'"),
        (b"a\0b\n", [(1, 1, ["c"])], "binary"),
        (b"a\rb\r", [(1, 1, ["c"])], "carriage return"),
        ("a\n".encode("utf-16") + b"b", [(1, 1, ["c"])], "not valid UTF-16"),
        (b"a\nb\n", [(1, 2, ["c"]), (2, 2, ["d"])], "same line"),
        (b"a\n", [(2, 2, ["c"])], "no lines 2 to 2"),
    ],
)
def test_a_refusal_names_its_cause(raw, edits, reason):
    with pytest.raises(Refused, match=reason):
        edited(raw, [Edit(*each) for each in edits])
