"""Who has created a token, an SSH key or a CI job, as its field ``by`` records it.

    bob/laptop             Bob created it with his credential ``laptop``
    carol/from-bob         Bob's credential was handed over to Carol
    carol/laptop+bob       Carol rotated a repository's token that Bob had created
    dave/from-carol+bob    Carol's credential was then handed over to Dave

The first account is the *maker* (``terms.maker_of``), without whose access the credential does not
work. Accounts are named as at the time, and may have been renamed since.
"""

from collections.abc import Iterable

from node.access.credentials.ssh_keys import Key
from node.access.credentials.tokens import Token
from node.access.hooks.hooks import OPERATOR
from node.access.records import Job

EARLIER_MAX = 8
"""How many earlier makers a credential remembers."""

_HANDED_OVER = "from-"

Made = Token | Key | Job


def makers_of(credential: Made) -> tuple[str, ...]:
    """Returns the maker and the earlier makers, newest first. Operators are left out."""
    actor, *earlier = credential.by.split("+")
    maker, _, label = actor.partition("/")
    giver = label.removeprefix(_HANDED_OVER) if label.startswith(_HANDED_OVER) else ""
    names = dict.fromkeys((maker, giver, *earlier))
    return tuple(name for name in names if name not in ("", OPERATOR))


def making_label(credential: Made) -> str:
    """Returns the label of the credential with which the maker has created this one."""
    actor = credential.by.partition("+")[0]
    return actor.partition("/")[2].removesuffix("~")


def rotated_by(actor: str, old: Token) -> str:
    """Returns ``by`` for the token that replaces ``old``."""
    maker = actor.partition("/")[0]
    return _joined(actor, (name for name in makers_of(old) if name != maker))


def handed_over(credential: Made, giver: str, successor: str) -> str:
    """Returns ``by`` for a credential after a handover."""
    return _joined(f"{successor}/{_HANDED_OVER}{giver}", makers_of(credential)[1:])


def _joined(actor: str, earlier: Iterable[str]) -> str:
    return "+".join([actor, *earlier][: 1 + EARLIER_MAX])
