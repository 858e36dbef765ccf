"""Lexers with and without shortcuts. All of Pygments' lexers: ``python -m tests.unit.pages.test_shortcuts``."""

import cProfile
from pathlib import Path

import pytest
from pygments.lexer import Lexer
from pygments.lexers import get_all_lexers, get_lexer_by_name

from node.pages.shortcuts import quickened

ROOT = Path(__file__).parents[3]
FILES = [ROOT / name for name in ("node/pages/html.py", "Makefile", "compose.yaml", "README.md", "tools/venv")]
ODD = "".join(map(chr, range(1, 128))) + '\n\u017felect \u212a İ /* ü */ <a b="c">&lt;</a> 0X1F R"x" f\'{a!r:>{b}}\' <<E\nE\n'
TEXT = ODD + "".join(path.read_text()[:800] for path in (*FILES, *ROOT.glob("api/web/static/*.*s"))) + ODD.upper()
COMMON = "python c cpp go rust java javascript typescript ruby php bash sql html css yaml toml markdown make"


def differs(language: str) -> bool:
    plain, quick = get_lexer_by_name(language), quickened(get_lexer_by_name(language))
    return list(plain.get_tokens_unprocessed(TEXT)) != list(quick.get_tokens_unprocessed(TEXT))


@pytest.mark.parametrize("language", COMMON.split())
def test_the_tokens_are_the_same(language: str) -> None:
    assert not differs(language)


def test_few_rules_are_tried() -> None:
    def matches(lexer: Lexer) -> int:
        with cProfile.Profile() as profile:
            list(lexer.get_tokens_unprocessed(FILES[0].read_text()))
        return sum(entry.callcount for entry in profile.getstats() if "'match'" in str(entry.code))

    assert 4 * matches(quickened(get_lexer_by_name("python"))) < matches(get_lexer_by_name("python"))


if __name__ == "__main__":
    languages = [names[0] for _, names, _, _ in get_all_lexers(plugins=False) if names]
    print(f"{len(languages)} lexers; these differ: {[language for language in languages if differs(language)]}")  # noqa: T201
