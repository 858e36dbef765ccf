"""Which names a Markdown text mentions."""

import re

import pytest

from node.records.pulls.mentions import MENTIONS_MAX, STEPS_MAX, mentioned_names
from node.service.workers.html.markup.markdown import comment_to_html
from node.service.workers.html.markup.sanitize import sanitized
from node.service.workers.html.markup.targets import UncheckedTargets
from node.service.workers.html.references import marked_html
from node.service.workers.links import Links

MENTIONS = {
    "@ada, please ask @Bob.": ("ada", "bob"),
    "(@ada) **@j.doe** _@ada_ @a_b...": ("ada", "j.doe", "a_b"),
    "@ada/@bob, @carol+@dave -@eve @rita- see": ("ada", "bob", "carol", "dave", "eve", "rita"),
    "@adaさん、请@bob看 @eve님": ("ada", "bob", "eve"),
    "The <script> tag, @ada, and <STYLE>, @bob": ("ada", "bob"),
    "cc @acme/backend": ("acme/backend",),
    "- a\n\n    @ada": ("ada",),
    "| who |\n|---|\n| @ada |": ("ada",),
    "> [!NOTE]\n> @ada": ("ada",),
    "<details>\n@ada\n</details>": ("ada",),
    "a ` b @ada": ("ada",),
    "```\n@bob\n```\n@ada": ("ada",),
}
NO_MENTIONS = (
    "a@b.org, a+@b.org, git@host:acme/web, @ada@example.org",
    "josé@ada.org, c++@ada.org, node_modules/@types/node, ./@ada, example.org/@ada",
    "`@ada` ``a ` @ada``",
    "~~~\n@ada",
    "    @ada",
    "- a\n  ```\n  @ada\n  ```",
    "[@ada](https://example.org) ![@ada](a.png)",
    "https://example.org/@ada https://example.org/?q=(@ada)",
    "<code>@ada</code> <a href='/'>@ada</a> <b title='@ada'>b</b>",
    "<!-- ask\n\n@ada -->",
    "@adä @" + "a" * 65,
)
CROWD = " ".join(f"@u{number}" for number in range(MENTIONS_MAX + 1))


@pytest.mark.parametrize(("text", "names"), MENTIONS.items())
def test_prose_mentions_names(text, names):
    assert mentioned_names(text) == names


@pytest.mark.parametrize("text", NO_MENTIONS)
def test_code_links_and_addresses_mention_nobody(text):
    assert mentioned_names(text) == ()


@pytest.mark.parametrize("text", [*MENTIONS, *NO_MENTIONS, "> @ada\n\n@bob", CROWD])
def test_pages_mark_the_names_that_a_text_mentions(text):
    parts, _ = comment_to_html(text)
    html = sanitized("".join(parts), UncheckedTargets(Links("acme/web")))
    marked = re.findall("<!--ref-->@(.*?)<!--/ref-->", marked_html(html, ()).lower())
    assert tuple(dict.fromkeys(marked)) == mentioned_names(text)


def test_a_quotation_mentions_nobody_again():
    assert mentioned_names("> @ada, look\nat it, @eve\n\n@bob") == ("bob",)


def test_only_the_first_names_count():
    names = tuple(f"u{number}" for number in range(MENTIONS_MAX + 1))
    assert mentioned_names(" ".join(f"@{name}" for name in names)) == names[:-1]


def test_a_long_code_block_is_within_the_budget():
    assert mentioned_names("```\n" + "at @bob\n" * 8000 + "```\n@ada") == ("ada",)


@pytest.mark.parametrize(
    "filler",
    ["[" * STEPS_MAX, "a\n" * STEPS_MAX, "|a" * 200 + "\n" + "|-" * 200 + "\n" + "a\n" * 200],
    ids=["brackets", "lines", "cells"],
)
def test_a_text_above_the_budget_is_read_as_plain_text(filler):
    assert mentioned_names(f"{filler}\n\n`@bob` @ada") == ("bob", "ada")
