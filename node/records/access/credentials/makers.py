"""Who has created a token, an SSH key or a CI job, and with what, as its field ``by`` records it.
Hooks and backup schedules have the same text in ``made_with``.

    bob/laptop             Bob created it with his credential ``laptop``
    carol/from-bob         Bob's credential was handed over to Carol
    carol/laptop+bob       Carol rotated a repository's token that Bob had created
    dave/from-carol+bob    Carol's credential was then handed over to Dave
    bob/first+ada/cli      Bob rotated his token ``first``, which Ada had issued with ``cli``

The first account is the *maker* (``terms.maker_of``), without whose access the credential does not
work. The credentials that the text names are its *parents*, whose revocation ends it
(``offboarding/lineage.py``). Accounts are named as at the time, and may have been renamed since.
"""

from collections.abc import Callable, Iterable

from node.protocol.features import Feature
from node.records.access.actors import Actor
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.hooks.hooks import OPERATOR
from node.records.access.records import Job

EARLIER_MAX = 8
"""How many earlier makers a credential remembers, and how many earlier parents."""

_HANDED_OVER = "from-"

Made = Token | Key | Job


def makers_of(credential: Made) -> tuple[str, ...]:
    """Returns the maker and the earlier makers, newest first. Operators are left out."""
    return _makers(credential.by)


def _makers(by: str) -> tuple[str, ...]:
    actor, *earlier = by.split("+")
    maker, _, label = actor.partition("/")
    giver = label.removeprefix(_HANDED_OVER) if label.startswith(_HANDED_OVER) else ""
    names = dict.fromkeys((maker, giver, *(each for each in earlier if "/" not in each)))
    return tuple(name for name in names if name not in ("", OPERATOR))


def parents_of(by: str) -> tuple[Actor, ...]:
    """Returns the parents, newest first. Operators are left out.

    A rotated token has its successor's label, and a login has its issuer's name. The label is empty
    if only the account is known."""
    actor, *earlier = by.split("+")
    named = map(Actor.parse, (actor, *(each for each in earlier if "/" in each)))
    return tuple(
        Actor(each.holder, each.present_label)
        for each in named
        if each.holder not in ("", OPERATOR)
    )


def is_handed_over(parent: Actor) -> bool:
    """Whether the parent is no credential, but stands for an admin's decision."""
    return parent.label.startswith(_HANDED_OVER)


def made_with(by: str, level: int) -> str:
    """Returns the field ``made_with`` of a hook or a schedule."""
    return by if parents_of(by) and Feature.MADE_WITH.allowed_at(level) else ""


def rotated_by(actor: str, old: Token) -> str:
    """Returns ``by`` for the token that replaces a repository's token ``old``."""
    maker = actor.partition("/")[0]
    return _joined(actor, (name for name in makers_of(old) if name != maker))


def handed_over(by: str, giver: str, successor: str) -> str:
    """Returns ``by`` for a credential after a handover."""
    return _joined(f"{successor}/{_HANDED_OVER}{giver}", _makers(by)[1:])


def with_parents(by: str, parents: Iterable[Actor]) -> str:
    """Adds earlier parents. If there are too many, the oldest stay, so that no number of rotations
    hides where a token came from."""
    actor, *earlier = by.split("+")
    known = parents_of(actor)
    kept = dict.fromkeys((*parents_of(by), *parents))
    named = [f"{each.holder}/{each.label}" for each in kept if each.label and each not in known]
    names = [each for each in earlier if "/" not in each]
    return "+".join([actor, *names, *named[-EARLIER_MAX:]])


def without_parents(by: str, is_dropped: Callable[[Actor], bool]) -> str:
    """Removes earlier parents. The first parent stays, because it names the maker."""
    actor, *earlier = by.split("+")
    kept = (each for each in earlier if "/" not in each or not is_dropped(Actor.parse(each)))
    return "+".join([actor, *kept])


def _joined(actor: str, earlier: Iterable[str]) -> str:
    return "+".join([actor, *earlier][: 1 + EARLIER_MAX])
