"""Patterns of refs: a full ref name, or a prefix followed by ``*``."""

from collections.abc import Sequence

from node.protocol.model.names import NameRefused, check_writable_ref

LIMIT_PATTERNS_MAX = 20


def check_limit(patterns: Sequence[str], may: str) -> None:
    """Raises ``ValueError`` unless a token or key with the scope ``may`` can be limited to these refs."""
    if patterns and may != "write":
        raise ValueError(f"refs applies only to the scope write, and cannot be combined with the scope {may}")
    if len(patterns) > LIMIT_PATTERNS_MAX:
        raise ValueError(f"refs takes at most {LIMIT_PATTERNS_MAX} patterns: use prefixes, such as refs/heads/bot/*")
    for pattern in patterns:
        try:
            check_pattern(pattern)
        except NameRefused as error:
            raise ValueError(f"refs takes refs/heads/main or refs/heads/bot/*, not {pattern[:100]!r}: {error}") from error


def check_pattern(pattern: str) -> None:
    """Raises ``NameRefused`` if the pattern matches no writable ref."""
    check_writable_ref(pattern[:-1] + "x" if pattern.endswith("*") else pattern)
