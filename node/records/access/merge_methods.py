"""The methods by which a pull request can be merged."""

from collections.abc import Collection, Mapping
from typing import Literal, get_args

Method = Literal["merge", "squash", "rebase"]

METHODS: tuple[Method, ...] = get_args(Method)

GITHUB_FIELDS: Mapping[Method, str] = {
    "merge": "allow_merge_commit",
    "squash": "allow_squash_merge",
    "rebase": "allow_rebase_merge",
}
"""The field of GitHub's API that allows each method."""


def other_than(methods: Collection[str]) -> tuple[Method, ...]:
    """Turns the allowed methods into the forbidden ones, or the reverse."""
    return tuple(each for each in METHODS if each not in methods)


def check_forbidden(methods: Collection[Method]) -> None:
    """Raises ``ValueError`` unless a record can forbid these methods."""
    if not other_than(methods):
        raise ValueError("at least one merge method must be allowed")
