"""Checks that the rules defined in node/protocol/RULES.md match the rules cited in code and
tests."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
RULE = re.compile(
    r"(?<![\w-])([BCDFGHIJKLMNOPRSUVW])(\d{1,2})(?:–[BCDFGHIJKLMNOPRSUVW](\d+))?(?![\w-])"
)
"""Matches a rule's label such as ``C4``, or a range such as ``C1–C8``."""
COMMENT_OR_STRING = re.compile(
    "|".join(
        [
            r"#[^\n]*",
            *(rf"{q}{{3}}(?:\\.|[^\\])*?{q}{{3}}|{q}(?:\\.|[^\\{q}\n])*{q}" for q in "\"'"),
        ]
    ),
    re.DOTALL,
)
"""The module ``tokenize`` finds the same, but takes five times as long."""


def defined() -> set[str]:
    return set(
        re.findall(
            r"^- \*\*([A-Z]\d+) ", (ROOT / "node/protocol/RULES.md").read_text(), re.MULTILINE
        )
    )


def cited(*folders: str) -> dict[str, str]:
    """Finds the rules cited in comments and strings, and maps each rule to one file that cites
    it."""
    found = {}
    for path in sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py")):
        prose = "\n".join(
            each.partition("# noqa")[0] for each in COMMENT_OR_STRING.findall(path.read_text())
        )
        for letter, first, last in RULE.findall(prose):
            rules = (f"{letter}{number}" for number in range(int(first), int(last or first) + 1))
            found |= dict.fromkeys(rules, str(path.relative_to(ROOT)))
    return found


def test_production_code_and_tests_each_cite_exactly_the_defined_rules() -> None:
    rules = defined()
    code = cited("node", "api")
    tests = cited("tests")
    assert {
        rule: where for rule, where in (code | cited("broker") | tests).items() if rule not in rules
    } == {}
    assert rules - code.keys() == set()
    assert rules - tests.keys() == set()
