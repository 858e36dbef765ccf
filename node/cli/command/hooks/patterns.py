"""Warns of a webhook or a push mirror whose patterns select nothing, as after a typing error."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice

from node.cli.client.errors import CommandError
from node.cli.client.repositories import each_listed, path_of, repository_name
from node.cli.client.rest import NodeSilent, get_pages
from node.cli.command.output import Output
from node.common.answers.repositories import RefPage
from node.records.access.hooks.hooks import ALL
from node.records.access.protection.ref_patterns import unmatched

REPOSITORIES_MAX = 20
"""The refs of more repositories than these are not searched."""


def warn_of_unmatched(
    url: str, output: Output, name: str, repos: Sequence[str], refs: Sequence[str]
) -> None:
    """Warns only if it is certain, so it is silent if a repository cannot be read."""
    with suppress(CommandError, NodeSilent):
        for warning in _warnings(url, repos, refs):
            output.warning(f"{name}: {warning}")


def _warnings(url: str, repos: Sequence[str], refs: Sequence[str]) -> Iterator[str]:
    names: list[str] = []
    for pattern in repos:
        found = _repositories(url, pattern)
        if not found:
            yield f"{pattern} matches no repository yet"
        names += found
    if not refs or not 0 < len(names) <= REPOSITORIES_MAX:
        return

    for name in names:
        path = f"{path_of(repository_name(name))}/refs?limit=1000"
        for page in get_pages(url, path, "refs cannot be listed", RefPage):
            refs = unmatched(refs, [each["name"] for each in page["refs"]])
            if not refs:
                return
    for pattern in refs:
        hint = " (patterns for tags begin with refs/tags/)"
        yield f"{pattern} matches no ref yet{hint if pattern.startswith('refs/heads/') else ''}"


def _repositories(url: str, pattern: str) -> list[str]:
    if not pattern.endswith("*"):
        return [pattern]
    owner = "" if pattern == ALL else pattern.removesuffix("/*")
    return [each["repo_id"] for each in islice(each_listed(url, owner), REPOSITORIES_MAX + 1)]
