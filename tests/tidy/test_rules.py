"""Checks that the rules defined in node/protocol/RULES.md match the rules cited in code and tests."""

import io
import re
import tokenize
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
RULE = re.compile(r"(?<![\w-])([BCDFGHIJKLMNOPRSUVW])(\d{1,2})(?:–[BCDFGHIJKLMNOPRSUVW](\d+))?(?![\w-])")
"""Matches a rule's label such as ``C4``, or a range such as ``C1–C8``."""


def defined() -> set[str]:
    return set(re.findall(r"^- \*\*([A-Z]\d+) ", (ROOT / "node/protocol/RULES.md").read_text(), re.MULTILINE))


@cache
def cited(folder: str) -> dict[str, str]:
    """Finds the rules cited in comments and strings, and maps each rule to one place that cites it."""
    found = {}
    for path in sorted((ROOT / folder).rglob("*.py")):
        if not RULE.search(text := path.read_text()):
            continue
        for token in tokenize.generate_tokens(io.StringIO(text).readline):
            if token.type in (tokenize.COMMENT, tokenize.STRING):
                for letter, first, last in RULE.findall(token.string.partition("# noqa")[0]):
                    rules = (f"{letter}{number}" for number in range(int(first), int(last or first) + 1))
                    found |= dict.fromkeys(rules, f"{path.relative_to(ROOT)}:{token.start[0]}")
    return found


def test_every_cited_rule_exists() -> None:
    everywhere = cited("node") | cited("broker") | cited("api") | cited("tests")
    assert {rule: where for rule, where in everywhere.items() if rule not in defined()} == {}


def test_every_rule_is_cited_in_both_production_code_and_tests() -> None:
    assert defined() - (cited("node") | cited("api")).keys() == set()
    assert defined() - cited("tests").keys() == set()
