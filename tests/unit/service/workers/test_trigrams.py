"""The trigrams that the index requires of a line never rule out one that matches."""

import random
import sqlite3
from contextlib import closing

import pytest

from node.common.search.matcher import Matcher
from node.common.search.query import InvalidQuery, Text
from node.service.workers.index.database import folded, part_count, parts_of
from node.service.workers.index.trigrams import required_by

PIECES = r"""
    a b c abc abc bca K ſ ß ς " ( ( ) ) (?: (?i) (?P<n> | | * + ? {0} {2} {0,1} {1,} {,1} . ^ $
    [ab] [^a] []a] [[:alpha:]] [A-[:alpha:]|a] \. \b \w \x61 \x{62} \141 \pL \Qa+\E \Q\E \[ ] }
"""
LETTERS = [*"aabbcc", "abc", "abc", "bca", *'k\u212aSẞΣ"+.[]', "{,1}"]


@pytest.mark.parametrize(
    ("pattern", "required"),
    [
        (r"Load\(x?", '"loa" AND "oad" AND "ad("'),
        (r"abc+d", '"abc"'),
        (r"(abc|def)\s*ghi", '(("abc") OR ("def")) AND "ghi"'),
        (r"abc|d", ""),
        (r"(abc)*", ""),
    ],
)
def test_an_expression_requires_its_literal_parts(pattern, required):
    assert required_by(Text(pattern, is_regex=True)) == required


def test_every_line_that_matches_is_a_candidate():
    draw = random.Random(1)
    lines = ["".join(draw.choices(LETTERS, k=draw.randint(1, 9))) for _ in range(150)]
    narrowed = 0
    with closing(sqlite3.connect(":memory:")) as db:
        tokenizer = "tokenize='trigram case_sensitive 1'"
        db.execute(f"CREATE VIRTUAL TABLE part USING fts5 (text, detail=none, {tokenizer})")
        db.executemany("INSERT INTO part VALUES (?)", [(folded(line),) for line in lines])
        for _ in range(3000):
            pattern = "".join(draw.choices(PIECES.split(), k=draw.randint(1, 6)))
            term = Text(pattern, is_regex=draw.random() < 0.9)
            try:
                matcher = Matcher(term)
            except InvalidQuery:
                continue
            if required := required_by(term):
                rows = db.execute("SELECT rowid FROM part WHERE part MATCH ?", (required,))
                candidates = {number for (number,) in rows}
                others = [line for at, line in enumerate(lines, 1) if at not in candidates]
                assert not matcher.has(term, "\n".join(others).encode()), pattern
                narrowed += 1
    assert narrowed > 200


@pytest.mark.parametrize("line", ["\n", "ß\n", "x" * 16_383 + "\n", "x" * 40_000 + "\n"])
@pytest.mark.parametrize("size", [0, 16_384, 16_385, 1024**2])
def test_a_text_never_has_more_parts_than_its_blob_has_numbers(line, size):
    text = (line * (size // len(line) + 1))[:size]
    parts = parts_of(text.encode(), size)
    assert b"".join(parts) == text.encode()
    assert len(parts) <= part_count(size)
