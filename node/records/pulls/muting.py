"""Which pull requests an account has muted.

That is stored in the account's record, not in the pull request's. So no other reader learns of it,
and muting is no write to the repository, which could hold up a merge.
"""

from hashlib import sha256

from node.records.access.state import AccessState
from node.records.pulls.records import Pull


def key_of(pull: Pull) -> str:
    """Returns what stands for a pull request in an account's record and in links. It reveals no
    repository, and stays the same when the repository is renamed, transferred or restored."""
    return sha256(f"{pull.number} {pull.created_ms} {pull.author}".encode()).hexdigest()[:16]


def has_muted(access: AccessState, login: str, pull: Pull) -> bool:
    user = access.user(access.present_owner(login))
    return user is not None and key_of(pull) in user.muted
