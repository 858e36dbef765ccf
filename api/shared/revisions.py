"""Resolves ``REV:PATH`` in a URL. Refs are looked up in the register that the authorizer has read,
never on disk."""

import heapq
import re
from dataclasses import dataclass

from cachetools import FIFOCache

from node.protocol.model.ids import Position, RefName, RepoId
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import without_candidates
from node.records.access.protection.shown_refs import ShownRefs
from node.service.workers.revisions import FULL_ID, link_name, resolve

MENU_MAX = 30
"""How many branches the menu shows. The refs page lists all of them."""

REF_DEPTH_MAX = 20

_NAMESPACES = {
    "branch/": "refs/heads/",
    "tag/": "refs/tags/",
    "refs/heads/": "refs/heads/",
    "refs/tags/": "refs/tags/",
}
_SHORT = re.compile("[0-9a-fA-F]{7,63}")
"""An abbreviated id.
Shorter ids could be guessed, which would expose commits that a force push has removed."""

_menus = FIFOCache[tuple[RepoId, Position], list[str]](64)


@dataclass(frozen=True, slots=True)
class Rev:
    """A resolved revision. ``oid`` may be abbreviated.
    It is empty if the revision was not found."""

    word: str
    oid: str


def rev_of(refs: ShownRefs, word: str) -> Rev:
    """Resolves a revision as git does: tries a full id, then a ref, then a short id.
    So a ref cannot shadow a full id."""
    register = refs.register
    if FULL_ID.fullmatch(word) and len(word) == register.object_format.oid_digits:
        return Rev(word, word.lower())
    if word == "HEAD":
        return _of_ref(register, register.head)
    name = ref_of(refs, word)
    if name and not name.startswith(HIDDEN_PREFIX):
        return Rev(word, _of_ref(register, name).oid)
    return Rev(word, word.lower() if _SHORT.fullmatch(word) else "")


def ref_of(refs: ShownRefs, word: str) -> RefName | None:
    """Resolves the name of a ref. A withheld one is found only by its full name."""
    found = word if word in refs.register.refs else resolve(word, refs)
    return RefName(found) if found else None


def tag_object(refs: ShownRefs, rev: Rev) -> str:
    """Returns the id of the tag object if the revision is the name of an annotated tag, and
    otherwise an empty string."""
    name = ref_of(refs, rev.word)
    ref = refs.register.refs[name] if name else None
    return ref.oid if ref and ref.peeled == rev.oid else ""


def rev_and_path(refs: ShownRefs, text: str) -> tuple[Rev, str]:
    """Parses the revision and path from ``REV:PATH``, or from one of the forms that ``guess``
    accepts."""
    word, colon, path = text.partition(":")
    rev = rev_of(refs, word or "HEAD")
    if text and not (colon and rev.oid):
        guessed_rev, guessed_path = guess(refs, text)
        if guessed_rev.oid:
            return guessed_rev, guessed_path
    return rev, path.strip("/")


def guess(refs: ShownRefs, text: str) -> tuple[Rev, str]:
    """Splits a location from another server's URL, such as ``main/src/pkt.py`` or ``tag/1.0/src``,
    into revision and path."""
    found = qualified(refs, text)
    if found:
        return found
    places = [(rev_of(refs, word), path) for word, path in _splits(text)]
    return next((place for place in places if place[0].oid), places[0])


def qualified(refs: ShownRefs, text: str) -> tuple[Rev, str] | None:
    """Resolves an address that names the kind of revision: ``tag/1.0/…``, ``refs/heads/main/…``,
    ``commit/9f3c2a1/…``."""
    if found := re.fullmatch("commit/([0-9a-f]{7,64})(?:/(.*))?", text):
        return Rev(found[1], found[1]), (found[2] or "").strip("/")
    for prefix, namespace in _NAMESPACES.items():
        for name, path in _splits(text.removeprefix(prefix)) if text.startswith(prefix) else ():
            if namespace + name in refs.register.refs:
                return _of_ref(refs.register, namespace + name), path
    return None


def _splits(text: str) -> list[tuple[str, str]]:
    parts = text.strip("/").split("/")
    return [
        ("/".join(parts[:count]), "/".join(parts[count:]))
        for count in range(1, min(len(parts), REF_DEPTH_MAX) + 1)
    ]


def _of_ref(register: Register, name: str) -> Rev:
    ref = register.refs.get(RefName(name))
    return Rev(link_name(name, register.refs), (ref.peeled or ref.oid) if ref else "")


def default_branch(register: Register) -> str:
    return register.head.removeprefix("refs/heads/")


def branches(register: Register) -> list[str]:
    """Returns the default branch, then the first few others by name.
    The list is cached, as there may be 100,000 refs."""
    key = register.repository, register.position
    if key not in _menus:
        others = (
            name
            for name in without_candidates(register).refs.resident
            if name.startswith("refs/heads/") and name != register.head
        )
        names = [
            *([register.head] if register.head in register.refs else []),
            *heapq.nsmallest(MENU_MAX, others),
        ]
        _menus[key] = [link_name(name, register.refs) for name in names]
    return _menus[key]
