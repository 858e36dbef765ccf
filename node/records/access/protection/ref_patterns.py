"""Patterns of refs, for protection rules and for the limits of tokens and keys.

refs/heads/main          this ref
refs/heads/release/*     a final ``*`` or ``**`` matches the rest of the name, including slashes
refs/heads/env/*/live    any other ``*`` matches text without a slash
refs/heads/**/live       ``**/`` matches zero or more whole path components
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import lru_cache

from node.protocol.model.names import NameRefused, check_writable_ref

LIMIT_PATTERNS_MAX = 20

WILDCARDS_LENGTH_MAX = 200
"""The maximum length of a pattern that is not plain.
It bounds the matching work per character of a ref name."""

_ANY_PARTS = re.compile(r"(?<=/)\*\*/")


def lookup(values: Mapping[str, str]) -> Callable[[str], str]:
    """Returns a function that maps a ref to the value of a matching pattern, or to an empty string
    if no pattern matches.

    A push may have 25,000 refs. For speed, the function looks up each ref's prefixes instead of
    trying every plain pattern.
    """
    lengths = {
        len(pattern) - 1 for pattern in values if pattern.endswith("*") and is_plain(pattern)
    }
    others = [
        (_compiled(pattern).match, value)
        for pattern, value in values.items()
        if not is_plain(pattern)
    ]

    def value_of(ref: str) -> str:
        by_prefix = (
            values[prefix] for length in lengths if (prefix := f"{ref[:length]}*") in values
        )
        return (
            values.get(ref)
            or next(by_prefix, "")
            or next((value for matches, value in others if matches(ref)), "")
        )

    return value_of


def unmatched(patterns: Sequence[str], refs: Collection[str]) -> list[str]:
    """Returns the patterns that match none of the refs."""
    return [each for each in patterns if not any(map(lookup({each: each}), refs))]


def is_plain(pattern: str) -> bool:
    """Whether the pattern is a ref name, or a prefix followed by ``*``."""
    return "*" not in pattern[:-1]


def check_limit(patterns: Sequence[str], may: str) -> None:
    """Raises ``ValueError`` unless a token or key with the scope ``may`` can be limited to these
    refs."""
    if patterns and may != "write":
        raise ValueError(f"cannot limit refs: the scope must be write, not {may}")
    if len(patterns) > LIMIT_PATTERNS_MAX:
        raise ValueError(
            f"too many ref patterns (at most {LIMIT_PATTERNS_MAX}): use prefixes, "
            "such as refs/heads/bot/*"
        )
    for pattern in patterns:
        try:
            check_pattern(pattern)
        except NameRefused as error:
            raise ValueError(
                f"invalid ref pattern {pattern[:100]!r}: {error} (example: refs/heads/bot/*)"
            ) from error


def check_pattern(pattern: str) -> None:
    """Raises ``NameRefused`` if the pattern is malformed, or matches no writable ref."""
    if "?" in pattern or "[" in pattern:
        raise NameRefused("the only wildcards are * and **")
    check_writable_ref(pattern.replace("*", "x"))
    if is_plain(pattern):
        return
    if "*" in pattern.split("/")[1]:
        raise NameRefused(
            "a pattern must start with a fixed prefix, such as refs/heads/ or refs/tags/"
        )
    if "***" in pattern or "**" in _ANY_PARTS.sub("", pattern.rstrip("*")):
        raise NameRefused(
            "** must be between slashes or at the end, as in **/*-stable and hotfix/**"
        )
    if len(pattern) > WILDCARDS_LENGTH_MAX:
        raise NameRefused(
            f"a pattern with ** or an inner * must have at most {WILDCARDS_LENGTH_MAX} characters"
        )


def overlap(one: str, other: str) -> bool:
    """Whether some name matches both patterns.
    The search visits each pair of positions in the two patterns at most once."""
    first = _steps(one)
    second = _steps(other)
    seen = {(0, 0)}
    pending = [(0, 0)]
    while pending:
        here, there = pending.pop()
        reached = {(to, there) for to in _skips(first, here)} | {
            (here, to) for to in _skips(second, there)
        }
        for character in {*first[here : here + 1], *second[there : there + 1]} - {"*", "**", "**/"}:
            reached |= {
                (to, also)
                for to in _reads(first, here, character)
                for also in _reads(second, there, character)
            }
        pending += reached - seen
        seen |= reached
    return (len(first), len(second)) in seen


def _steps(pattern: str) -> list[str]:
    """Splits a pattern into single characters and wildcards.
    A ``**/`` step marks the next two steps as optional."""
    steps = []
    for step in re.findall(r"\*\*/|.", pattern.rstrip("*")):
        steps += [step, "**", "/"] if step == "**/" else [step]
    return [*steps, "**"] if pattern.endswith("*") else steps


def _skips(steps: list[str], at: int) -> list[int]:
    """Returns the positions that can be reached from ``at`` without consuming a character."""
    return (
        {"*": [at + 1], "**": [at + 1], "**/": [at + 1, at + 3]}.get(steps[at], [])
        if at < len(steps)
        else []
    )


def _reads(steps: list[str], at: int, character: str) -> Iterator[int]:
    """Matches ``character`` against the step at index ``at``.
    If it matches, yields the index where matching continues."""
    step = steps[at] if at < len(steps) else ""
    if step == character:
        yield at + 1
    elif step == "**" or (step == "*" and character != "/"):
        yield at


@lru_cache(maxsize=4096)
def _compiled(pattern: str) -> re.Pattern[str]:
    """Translates a pattern into a regular expression that matches in time linear in the length of
    the ref.

    Each wildcard consumes the shortest text that lets the next piece of the pattern match.
    Consuming more could never help the later pieces to match, so an atomic group prevents
    backtracking.
    """
    sections = [
        [re.escape(piece) for piece in section.split("*")]
        for section in _ANY_PARTS.split(pattern.rstrip("*"))
    ]
    if not pattern.endswith("*"):
        sections[-1][-1] += r"\Z"
    first, *rest = (
        start + "".join(f"(?>[^/]*?{piece})" for piece in pieces) for start, *pieces in sections
    )
    return re.compile(first + "".join(f"(?>(?:[^/]*+/)*?{section})" for section in rest))
