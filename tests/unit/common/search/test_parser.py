"""The syntax of a query, and the messages for one that cannot be understood."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.common.search.matcher import Detail, Matcher
from node.common.search.parser import parse
from node.common.search.query import And, InvalidQuery, Not, Or, Owner, Repository, Text

A, B, C = Text("a"), Text("b"), Text("c")


@pytest.mark.parametrize(
    "word",
    [
        *("load(", "f(x)", "(void*)p", "x)", "()", "std::move", "path::Path", "http://x/y"),
        *("/usr/bin", "//", "--all", "-x", 'print("hi")', "ORDER", "or", "key:value", "C:\\"),
    ],
)
def test_punctuation_in_a_word_is_text(word):
    assert parse(word) == Text(word)


@pytest.mark.parametrize(
    ("text", "query"),
    [
        ("a b OR c", Or((And((A, B)), C))),
        ("a AND (b OR c)", And((A, Or((B, C))))),
        ("NOT a b", And((Not(A), B))),
        ("NOT(a OR f(x))", Not(Or((A, Text("f(x)"))))),
        ("((a) b)", And((A, B))),
        (r'" a \"OR\" \\ \n"', Text(r' a "OR" \ \n')),
        ('("a" OR /b c/)', Or((A, Text("b c", is_regex=True)))),
        ("/a/b.*/", Text("a/b.*", is_regex=True)),
        (r"/[^\n]\/ /", Text(r"[^\n]\/ ", is_regex=True)),
        ("a case:yes", Text("a", ignores_case=False)),
        ('content:"repo:x"', Text("repo:x")),
        ("a -org:Acme", And((A, Not(Owner("acme"))))),
        ("a repo:x/Y repo:x/z", And((Or((Repository("x/y"), Repository("x/z"))), A))),
    ],
)
def test_operators_quotes_and_qualifiers(text, query):
    assert parse(text) == query


@pytest.mark.parametrize(
    ("text", "matching", "other"),
    [
        ("path:doc", "src/Docs/a.md", "src/a.md"),
        ("path:doc case:yes", "docs/a.md", "Docs/a.md"),
        ("path:*.py", "src/a.py", "a.pyc"),
        ("path:/src/*.py", "src/a.py", "lib/src/a.py"),
        ("path:src/*.py", "lib/src/a.py", "src/deep/a.py"),
        ("path:src/**/*.py", "src/a.py", "mysrc/a.py"),
        ('path:"a *"', "a *.txt", "a b.txt"),
        (r"path:/^a\d$/", "a1", "b/a1"),
        ("filename:package.json", "web/package.json", "package.json/x"),
        ("extension:go", "a.go", "cargo"),
        ("language:Python", "a/b.pyi", "a.py/b"),
        ("language:typescript", "a.tsx", "a.js"),
        ("language:c", "a.h", "a.cc"),
        ("language:dockerfile", "ci/Dockerfile", "NoDockerfile"),
        ("main in:path", "src/main.c", "other.c"),
    ],
)
def test_qualifiers_select_paths(text, matching, other):
    matcher = Matcher(parse(text))
    assert matcher.decide(path=matching) is True
    assert matcher.decide(path=other) is False


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "nothing to search for"),
        ("case:yes", "nothing to search for"),
        ('"a', "quotation mark is not closed"),
        ('""', "nothing between the quotation marks"),
        ("(a b", "parenthesis is not closed"),
        ("a ( )", "nothing between the parentheses"),
        ("a OR", "OR needs a term after it"),
        ("OR a", "OR needs a term before it"),
        ("a NOT", "NOT needs a term after it"),
        ("/a(/", "missing )"),
        ("/a(?!b)/", "lookahead"),
        (r"/(a)\1/", "backreferences"),
        (r"/a\nb/", "within one line"),
        (r"/(\pL{100}){10}/", "too large"),
        ("path: a", "path: needs a value"),
        ("repo:web", "full name"),
        ("org:a/b", "use repo:"),
        ("repo:/a.*/", "no regular expression"),
        ("language:pyton", "Did you mean python?"),
        ("a symbol:b", "symbol: is not supported"),
        ("a case:maybe", "takes yes or no"),
        ("a NOT case:yes", "cannot be negated"),
        ("a\nb", "one line"),
        ("a " * 33, "at most 32 terms"),
        ("/a/ " * 9, "at most 8 regular expressions"),
        ("NOT " * 99 + "a", "nested"),
        ("a" * 1001, "at most 1,000 characters"),
    ],
    ids=lambda value: value[:24],
)
def test_a_refusal_names_its_cause(text, cause):
    with pytest.raises(InvalidQuery) as refusal:
        parse(text)
    assert cause in str(refusal.value)


PIECES = st.sampled_from([*'()"/\\ -*[ü', " OR ", "NOT", "path:", "repo:", "in:", "a", "\r"])


@settings(max_examples=300, derandomize=True, deadline=None)
@given(st.lists(PIECES, max_size=12).map("".join))
def test_any_text_is_refused_or_can_be_matched(text):
    try:
        query = parse(text)
    except InvalidQuery:
        return
    matcher = Matcher(query)
    excerpt = matcher.match("a/b", "a", b"a\n", Detail())
    assert matcher.decide("a/b", "a") in (None, excerpt is not None)
