"""Which words workers mark as references, and which autolinks a record accepts."""

import re

import pytest

from node.records.access.autolinks import AUTOLINKS_MAX, Autolink, check_autolinks
from node.service.workers.html.markup.markdown import comment_to_html
from node.service.workers.html.markup.sanitize import sanitized
from node.service.workers.html.markup.targets import UncheckedTargets
from node.service.workers.html.references import REFERENCES_MAX, marked_html, marked_message
from node.service.workers.links import Links

JIRA = Autolink("https://j.example/<num>")
AUTOLINKS = (("JIRA-", JIRA), ("T", Autolink("http://t.example/?n=<num>", numeric=True)))


def markdown(text, autolinks=AUTOLINKS):
    parts, _ = comment_to_html(text)
    html = sanitized("".join(parts), UncheckedTargets(Links("acme/web")))
    return marked_html(html, autolinks)


def message(text, autolinks=AUTOLINKS):
    return marked_message(text, autolinks)


def found_in(html):
    """Returns the marked words, and the targets of autolinks."""
    found = re.findall(r'<!--ref-->(.*?)<!--/ref-->|href="(\w+://[jt]\.example.*?)"', html)
    return [word or url for word, url in found]


@pytest.mark.parametrize("render", [markdown, message])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Ask about (#12), #3/#4 and 1a2b3c4.", ["#12", "#3", "#4", "1a2b3c4"]),
        ("1a2b3c4..5d6e7f8", ["1a2b3c4", "5d6e7f8"]),
        ("1a2b3c4->5d6e7f8", ["1a2b3c4", "5d6e7f8"]),
        ("これは#1とJIRA-2を1a2b3c4で直す", ["#1", "https://j.example/2", "1a2b3c4"]),
        ("www.example.org/JIRA-1/#12", []),
        ("Use <textarea> or <script>, as in #1", ["#1"]),
        ("jira-12a-b- T7", ["https://j.example/12a-b", "http://t.example/?n=7"]),
        ("T7a The XJIRA-1 JIRA- JIRA-1@b.org", []),
        ("acme/lib#12", ["acme/lib#12"]),
        ("a@b.org #12a #012 1a2b3c 1a2b3c4g 1a2b3c4.txt", []),
        ("123e4567-e89b-12d3-a456-426614174000", []),
        ("https://example.org/JIRA-1?a=(@ada)#12", []),
        ("`#1` ``a ` #2`` #3", ["#3"]),
        ("```sh\n#1\n\n#2\n```\n#3", ["#3"]),
        ("~~~\n#1", []),
        ("#1\n\n    #2\n\t#3\n\n#4", ["#1", "#4"]),
        ("a `quote'\n\n#1 and `another'", ["#1"]),
        ("it's <!--ref--> & #1", ["#1"]),
    ],
)
def test_markdown_and_messages_have_the_same_references(render, text, expected):
    assert found_in(render(text)) == expected


def test_a_name_is_marked_only_where_it_tells_somebody():
    text = "> @bob on #1\n\nAsk @ada"
    assert found_in(markdown(text)) == ["#1", "@ada"]
    assert found_in(message(text)) == ["#1"]


@pytest.mark.parametrize("render", [markdown, message])
@pytest.mark.parametrize(
    "text", ["<!--ref-->x<!--/ref-->", '<b title="> #1 <!--ref-->x<!--/ref-->">']
)
def test_a_text_cannot_forge_a_mark_or_get_one_within_a_tag(render, text):
    html = render(text)
    assert "<!--ref-->x" not in html
    assert not re.search(r'title="[^"]*<', html)


@pytest.mark.parametrize("render", [markdown, message])
def test_the_text_around_a_reference_and_a_target_stay_escaped(render):
    html = render("1 < 2 & A-1", (("A-", Autolink('https://j.example/"><num>')),))
    assert '1 &lt; 2 &amp; <a href="https://j.example/&quot;&gt;1"' in html


def test_an_autolink_takes_precedence_over_a_number():
    assert found_in(message("#12", (("#", JIRA),))) == ["https://j.example/12"]


def test_a_text_has_a_limited_number_of_references():
    html = message("#1 " * (REFERENCES_MAX + 1))
    assert len(found_in(html)) == REFERENCES_MAX
    assert html.count("#1") == REFERENCES_MAX + 1


@pytest.mark.parametrize(
    "autolinks",
    [
        *({prefix: JIRA} for prefix in ("", "A1", "a b", "<", "ä-", "a" * 33)),
        *(
            {"A-": Autolink(url)}
            for url in (
                "javascript:alert(<num>)",
                "//j.example/<num>",
                "https://j.example/",
                "https://<num>.example/",
                "https://j.example<num>",
                "https://ada:secret@j.example/<num>",
                "https://j.example/<num>\n",
                "https://j.example/<num>" + "a" * 500,
            )
        ),
        {"A-": JIRA, "a-": JIRA},
        {"A-": JIRA, "B-": JIRA, "a-b-": JIRA},
        {f"A{number}-": JIRA for number in range(AUTOLINKS_MAX + 1)},
    ],
)
def test_invalid_autolinks_are_refused(autolinks):
    with pytest.raises(ValueError, match="autolink"):
        check_autolinks(autolinks)
