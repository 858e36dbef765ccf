"""The names of people at an import's source who have no account here.

Such a name is stored with a suffix that no account's name can have. So no later account inherits
its texts, and no program takes it for an account's.
"""

import re

SUFFIX = "[imported]"

_UNSAFE = re.compile(r"[^\w.\[\]-]")


def former_login(name: str) -> str:
    return _UNSAFE.sub("-", name) + SUFFIX


def is_former(login: str) -> bool:
    return login.endswith(SUFFIX)


def remapped(stored: str, named: str) -> str:
    """Returns the login after an update. A former name can be mapped later, but an account is never
    replaced, because a later import may not know the mapping."""
    return named if not stored or is_former(stored) else stored


def namesake_of(login: str) -> str:
    """Returns the account name that equals a former name. It may or may not be the same person."""
    return login.removesuffix(SUFFIX).lower()
