"""Which files match a query, and which of their lines are shown."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.common.search.matcher import Detail, Matcher
from node.common.search.parser import parse
from node.common.search.patterns import from_posix
from node.common.search.query import Text
from node.service.workers.searchable import searchable


def excerpt(query, text, **detail):
    return Matcher(parse(query)).match("acme/web", "a.py", text.encode(), Detail(**detail))


def test_terms_may_be_on_different_lines_and_only_wanted_ones_are_shown():
    found = excerpt("one (three OR NOT two)", "one\ntwo\nthree\n")
    assert [line["text"] for line in found["lines"]] == ["one", "three"]
    assert excerpt("one NOT two", "one\ntwo\n") is None


def test_a_file_can_match_by_its_path_alone():
    assert excerpt("path:*.py", "x") == {"lines": [], "has_more_lines": False}


def test_an_unknown_fact_leaves_the_answer_open_unless_another_decides():
    matcher = Matcher(parse("a (org:acme OR path:x)"))
    assert matcher.decide("other/web") is None
    assert matcher.decide("other/web", "y") is False
    assert matcher.decide("Acme/web", has=lambda term: True) is True


def test_ranges_count_characters_and_overlapping_ones_are_joined():
    [line] = excerpt("ÜB ber", "😀 über Bern")["lines"]
    assert line["ranges"] == [[2, 6], [7, 10]]


def test_a_long_line_is_cut_around_its_match():
    [line] = excerpt("needle", "é" * 900 + "needle" + "x" * 900)["lines"]
    [(start, end)] = line["ranges"]
    assert line["text"][start:end] == "needle"
    assert line["cut"] == [840, 466]


@settings(max_examples=300, derandomize=True, deadline=None)
@given(
    st.text("aAbé \n", max_size=30),
    st.sampled_from(["a", "^$", "^a", "b$", r"a\sb", "[^a]", "É.", "a*", "a b|é"]),
    st.integers(0, 4),
    st.integers(0, 2),
)
def test_the_lines_are_those_of_a_search_line_by_line(text, pattern, lines_max, context):
    lines = dict(enumerate(text.splitlines(), 1))
    hits = [number for number, line in lines.items() if re.search(pattern, line, re.IGNORECASE)]
    found = excerpt(f"/{pattern}/", text, lines_max=lines_max, context=context)
    if not hits:
        assert found is None
        return
    shown = hits[:lines_max]
    assert found["has_more_lines"] == (hits != shown)
    assert [(each["number"], each["text"], bool(each["ranges"])) for each in found["lines"]] == [
        (number, line, number in shown)
        for number, line in lines.items()
        if any(abs(number - hit) <= context for hit in shown)
    ]


GERMAN = "Die Übersicht zeigt größere Änderungen für später.\nEnde\n"
JAPANESE = "これは日本語の文章です。検索できることを確認します。\nEnde\n"


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        *((GERMAN, each) for each in ("utf-8", "utf-8-sig", "utf-16", "utf-32", "cp1252")),
        *((JAPANESE, each) for each in ("shift_jis", "euc_jp", "iso2022_jp")),
    ],
)
def test_every_encoding_and_line_ending_gives_the_same_text(text, encoding):
    assert searchable(text.replace("\n", "\r\n").encode(encoding)) == text.encode()


def test_a_binary_file_has_no_text():
    assert searchable(b"needle\0") is None


@pytest.mark.parametrize(
    ("posix", "line"), [(r"\<a\>", b"b a"), (r"a[\]b", b"a\\b"), ("^a{,2}b", b"aab")]
)
def test_posix_expressions_keep_their_meaning(posix, line):
    term = Text(from_posix(posix), is_regex=True)
    assert Matcher(term).has(term, line)
