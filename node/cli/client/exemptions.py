"""Exempts this thread's requests from a repository's rules (``protection/exemptions.py``)."""

import secrets
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress

from node.cli.client.errors import CommandError
from node.cli.client.records import change, records
from node.cli.client.rest import NodeSilent, exemption_secret
from node.records.access.protection.exemptions import PREFIX, digest_of_secret


@contextmanager
def exempted(url: str, repository: str, patterns: Collection[str]) -> Iterator[None]:
    """``repository`` is in lower case. Also removes the entries that killed runs have left, even if
    there are no ``patterns``. Raises ``CommandError`` and ``NodeSilent``."""
    secret = exemption_secret.get() or secrets.token_hex()
    digest = digest_of_secret(secret)
    own = dict.fromkeys((PREFIX + each for each in patterns), digest)
    stored = records(url, repository, entries=False).get(repository, {}).get("imported", {})
    stale = [key for key, each in stored.items() if key.startswith(PREFIX) and each != digest]
    _write(url, repository, dict.fromkeys(stale) | own)
    try:
        with exemption_secret.set(secret):
            yield
    finally:
        with suppress(CommandError, NodeSilent):  # the entries allow nothing without the secret
            _write(url, repository, dict.fromkeys(own))


def _write(url: str, repository: str, entries: dict[str, str | None]) -> None:
    if entries:
        change(
            url,
            {repository: {"imported": entries}},
            "the command was not exempted from the repository's rules",
            check_with=f"gitquorum access log {repository}",
            wikis=False,
        )
