"""Finds the records that a client may edit, so that listing them need not read all records.

Like ``reach.py``, this module follows the logic of ``rules.rights``, and grants nothing: the rules check every candidate.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import groupby

from node.access.hooks import PREFIX
from node.access.records import check_name
from node.access.rules import CLUSTER, Right, Who, right_to_record
from node.access.state import AccessState
from node.access.terms import Term


def editable(access: AccessState, who: Who, after: str) -> Iterator[str]:
    """Yields the names of the records on which the client has ``ADMIN``, in order. It may read all of the client's grants."""
    if who.may < Right.ADMIN:
        return
    everywhere = right_to_record(access, who, CLUSTER) >= Right.ADMIN
    for name in access.names(Term.RECORD, after=after) if everywhere else _candidates(access, who.holder, after):
        if access.record(name) is not None and right_to_record(access, who, check_name(name)) >= Right.ADMIN:
            yield name


def _candidates(access: AccessState, holder: str, after: str) -> Iterator[str]:
    own = holder, *access.groups_of(holder)
    administered = [name for name in own if name == holder or access.role_among(access.members(name), holder) == "admin"]
    grantees, owners = ([name for each in present for name in access.names_of(each)] for present in (own, administered))
    sources = [iter(sorted(name for name in owners if name > after))]
    sources += (access.names(Term.RECORD, after=after, start=f"{owner}/") for owner in owners)
    sources += (access.names(Term.GRANTEE, grantee, after) for grantee in grantees)
    if after < f"{PREFIX}~":
        hooked = {*owners, holder.partition("/")[0], *(owner for grantee in grantees for owner in _granting(access, grantee))}
        sources += (access.names(Term.HOOK_OWNER, owner, after) for owner in hooked)
        sources += (access.names(Term.HOOK_MAKER, name, after) for name in access.names_of(holder))
    return (name for name, _ in groupby(merge(*sources)))


def _granting(access: AccessState, grantee: str) -> Iterator[str]:
    """Yields the owners of the records that name ``grantee``, with one lookup for each owner."""
    after = ""
    while name := next(access.names(Term.GRANTEE, grantee, after), ""):
        owner, slash, _ = name.partition("/")
        yield owner
        after = f"{owner}/~" if slash else name
