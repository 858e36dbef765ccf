"""Highlighting of changed words within the lines of a diff."""

import re
from html import unescape

from hypothesis import given
from hypothesis import strategies as st

from node.service.workers.charsets import visible
from node.service.workers.html.diffs.words import marked


def test_changed_words_are_highlighted_whole_and_html_is_escaped() -> None:
    lines = marked(" -+", ["same", "a < length_3 + b", "a < length_<4 + b"])
    assert lines == [
        "same",
        "a &lt; <mark>length_3</mark> + b",
        "a &lt; <mark>length_&lt;4</mark> + b",
    ]
    assert marked("-+", ["f(a)", "f(a, a)"]) == ["f(a)", "f(a<mark>, a</mark>)"]


def test_unpaired_or_dissimilar_lines_are_not_highlighted() -> None:
    for signs, texts in (
        ("-++", ["x = 1", "x = 2", "x = 3"]),
        ("-+", ["        return early()", "        raise Late()"]),
    ):
        assert marked(signs, texts) == texts


def test_much_alike_lines_are_paired_from_both_ends_of_an_uneven_change() -> None:
    texts = ["def user(request, name):", "return greeting(name)"]
    texts += ["def user(request):", "name = request.name", "return greeting(name, 1)"]
    assert marked("--+++", texts) == [
        "def user(request<mark>, name</mark>):",
        "return greeting(name)",
        "def user(request):",
        "name = request.name",
        "return greeting(name<mark>, 1</mark>)",
    ]


@given(st.lists(st.tuples(st.sampled_from("-+ "), st.text("ab <&\u202e", max_size=6)), max_size=6))
def test_highlighting_neither_drops_nor_duplicates_characters(rows: list[tuple[str, str]]) -> None:
    lines = marked("".join(sign for sign, _ in rows), [text for _, text in rows])
    assert [unescape(re.sub("<[^>]*>", "", line)) for line in lines] == [
        visible(text) for _, text in rows
    ]
