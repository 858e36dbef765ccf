"""The index of a lexer's rules must not change its tokens, nor the search its result."""

import re
from pathlib import Path

import pytest
from pygments.lexers import find_lexer_class_for_filename, get_lexer_by_name

from node.service.workers.html import lexers

TEXT = Path(__file__).read_text() + (
    "#include <a.h>\nint main(void) { /* é\n */ return 0x1F; } // \u212a\r\n"
    "SELECT a FROM b; -- c\n<a href='x'>&amp;</a>\nx = <<EOT\n#{y}\nEOT\n- k: |\n  v\n`\x1c"
)


@pytest.mark.parametrize("language", ["python", "c", "csharp", "ruby", "sql", "html", "yaml"])
def test_the_tokens_are_those_of_pygments(language):
    indexed = lexers.for_language(language)
    assert isinstance(indexed._tokens, lexers._States)
    plain = get_lexer_by_name(language)
    assert list(indexed.get_tokens_unprocessed(TEXT)) == list(plain.get_tokens_unprocessed(TEXT))


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (r"\b(?<!\.)(if|do)\b", "iIdD"),
        (r"[0-2]*\.", "012."),
        (r"(?:-|)\d", "-0123456789"),
        (r"[^\S\n]", " \t"),
        ("(?i)\u212a", "iIkKsS"),
        (r"a?", lexers._INDEXED),
        (r"(a?)\1b", lexers._INDEXED),
        (r"(?=a)", lexers._INDEXED),
    ],
)
def test_a_rule_is_tried_wherever_it_may_match(pattern, expected):
    assert lexers._first_of_rule(re.compile(pattern).match) == set(expected)


@pytest.mark.parametrize(
    "name", ["a.py", "a.b.h", "Makefile.am", "CMakeLists.txt", "a.txt", ".bashrc", "a.php5", "a."]
)
def test_a_file_gets_the_lexer_that_pygments_would_choose(name):
    found = lexers.for_file(name)
    assert (found and type(found)) is find_lexer_class_for_filename(name)
