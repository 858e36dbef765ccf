"""The rules for a push mirror's record, which is a hook with the format ``mirror``.

A mirror sends only while it is *armed* for this cluster and its present *generation*. Exports and
restores omit that field, and a rollback begins a new generation. So a mirror that arrives from the
past or from another cluster is paused, without any step that could be forgotten.
"""

import re
from collections.abc import Sequence

from node.protocol.model.ids import digest_of
from node.records.access.hooks.hooks import ALL, NAME, OWNER, Hook, split_user
from node.records.access.records import RecordRefused
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog.repositories import Lists

GENERATION = "mirror-generation"
"""The cluster record with a random text that changes at each rollback. At first it is absent."""

TOKEN_BYTES_MAX = 1024
_TOKEN = re.compile(r"[!-~]+")
_TOKEN_PREFIXES = ("ghp_", "gho_", "ghs_", "ghu_", "github_pat_", "glpat-")
"""Many guides put the tokens of GitHub and GitLab in place of the user name."""


def has_mirrors(access: AccessState) -> bool:
    return any(access.names(Term.HOOK_STATE, "mirror"))


def generation_of(lists: Lists) -> str:
    return lists.cluster.get(GENERATION, b"").decode()


def arming(cluster_id: str, lists: Lists, since: int) -> str:
    """Returns the value of ``Hook.armed`` with which a mirror may send now."""
    return digest_of(cluster_id, generation_of(lists), str(since))[:32]


def url_for(mirror: Hook, name: str) -> str:
    """Returns the URL to which the repository with this name is pushed, without a user name."""
    owner, _, short = name.partition("/")
    url, _ = split_user(mirror.url)
    return url.replace(OWNER, owner).replace(NAME, short)


def check_address(url: str, token: str = "") -> None:
    """Raises ``RecordRefused`` unless the URL is for HTTP and has no secret, without quoting it."""
    if not url.lower().startswith(("https://", "http://")):
        raise RecordRefused(
            "a mirror pushes only over HTTPS, and not over SSH: use the repository's HTTPS URL, "
            "such as https://github.com/acme/web.git"
        )
    plain, user = split_user(url)
    is_token = bool(user) and (user == token or user.startswith(_TOKEN_PREFIXES))
    if is_token or ":" in user or "@" in plain.split("/")[2]:
        raise RecordRefused(
            "a mirror's URL may have a user name, but no password or token, because the URL is "
            "shown: give the token separately, and write an @ in the name as %40"
        )


def check_url(url: str, repos: Sequence[str]) -> None:
    """Raises ``RecordRefused`` if two repositories could be pushed to one target."""
    if "?" in url:
        raise RecordRefused("a mirror's URL must not have a query: use the URL that git pushes to")
    if (len(set(repos)) > 1 or repos[0].endswith("*")) and NAME not in url:
        raise RecordRefused(
            f"a mirror of several repositories needs {NAME} in its URL, "
            f"such as https://github.com/acme/{NAME}.git"
        )
    owners = {pattern.partition("/")[0] for pattern in repos}
    if (len(owners) > 1 or ALL in owners) and OWNER not in url:
        raise RecordRefused(
            f"a mirror of several owners' repositories needs {OWNER} in its URL, "
            f"such as https://github.com/{OWNER}/{NAME}.git"
        )


def check_token(token: str) -> None:
    """Raises ``RecordRefused``, without quoting the token."""
    if len(token) > TOKEN_BYTES_MAX or not _TOKEN.fullmatch(token):
        raise RecordRefused(
            f"invalid token for the target: it must have 1 to {TOKEN_BYTES_MAX} ASCII characters, "
            "without spaces"
        )
