"""Copies state machines, and computes keys that identify equal state machines.

The machines are ordinary objects. A copy shares all frozen values (messages, changes, records) and
duplicates the rest. It preserves aliasing: a coordinator's ``Doubt`` refers to the same
``Proposal`` object whose votes are being counted. A key is a nested tuple of the same values. It
records aliases, sorts unordered collections, and omits human-readable text. Machines with equal
keys always behave alike. Keys are compared in full, not by hash, so different states are never
confused.

**Time.** Every step runs at ``NOW``, and afterwards every deadline is set to ``FAR``. To fire a
timer, only its deadline is set to the past (``timers.py``). So keys contain no time, and timers may
fire at any moment and in any order, whatever their real durations are. This covers at least every
order that a real clock allows.
"""

from collections.abc import Hashable
from dataclasses import fields, is_dataclass
from enum import Enum
from types import MappingProxyType, NoneType
from typing import Any

from node.protocol.consensus.acceptor import SnapshotOp
from node.protocol.model.change import Change
from node.protocol.model.register import Register
from node.protocol.unset import Struct

NOW = 0.0
FAR = 1e6
PAST = -1e6

_PLAIN = (str, bytes, int, float, NoneType, Enum, frozenset, MappingProxyType, Struct)
_FOR_PEOPLE = {("Doubt", "reason")}
"""Attributes with human-readable text. The protocol never reads them."""
_REASONS = {"noes", "others"}
"""Dictionaries whose values are human-readable text."""
_TIMES = {"held_until", "_until"}
"""The deadlines whose names do not follow the convention of ending in ``_at``."""
_EARLY_CLAIMS = {
    "_owner_busy_until": PAST,
    "_contended_until": PAST,
    "_suspended_until": PAST,
    "_unused_round": 0,
}
"""The limits on early claims (C13), which the search lifts."""
_KEEPALIVES = {"_rival_at": PAST, "answer_s": 0.0}
"""The search sends no keepalives (C14).
They only postpone timers, which may fire at any time anyway."""
_TIMING_ONLY = {"losses": 0, "_accepted_at": PAST, **_EARLY_CLAIMS, **_KEEPALIVES}
"""Attributes that affect only waiting times, mapped to their normalized values."""


class Keys:
    """Computes the keys that identify state machines in one search.
    Equal machines share a key; equal values share a number."""

    def __init__(self) -> None:
        self._number_of: dict[Hashable, int] = {}
        self._by_id: dict[int, int] = {}
        self._kept: list[object] = []
        """Keeps a reference to every value, so that its ``id()`` is never reused for another
        object."""

    def of_value(self, value: Any) -> int:
        """Returns the number that identifies a frozen value."""
        number = self._by_id.get(id(value))
        if number is None:
            number = self._number_of.setdefault(_plain_key(value), len(self._number_of))
            self._by_id[id(value)] = number
            self._kept.append(value)
        return number

    def settle(self, machine: object) -> Hashable:
        """Moves all deadlines in ``machine`` to ``FAR``, and returns the key of the modified
        machine."""
        return self._key(machine, {})

    def _key(self, thing: Any, seen: dict[int, int]) -> Hashable:
        cls = type(thing)
        shared = _SHARED.get(cls)
        if shared is None:
            shared = _is_shared(cls)
        if shared:
            return thing if cls in _SMALL else (self.of_value(thing),)
        if cls is tuple:
            return tuple([self._key(item, seen) for item in thing])
        number = seen.get(id(thing))
        if number is not None:
            return ("again", number)
        seen[id(thing)] = len(seen)
        if cls is list:
            return ("list", *[self._key(item, seen) for item in thing])
        if cls is dict:
            return ("dict", *[(key, self._key(value, seen)) for key, value in _ordered(thing)])
        if cls is set:
            return ("set", *sorted(thing))
        found: list[Hashable] = [cls.__name__]
        for name in _attributes(thing):
            if name == "_attempts":
                # The count affects only the length of the next pause.
                setattr(thing, name, min(getattr(thing, name), 1))
                found.append(getattr(thing, name))
            elif name in _TIMING_ONLY:
                setattr(thing, name, _TIMING_ONLY[name])
            elif name.endswith("_at") or name in _TIMES:
                setattr(thing, name, FAR)
            elif name in _REASONS:
                reasons: dict[str, str] = getattr(thing, name)
                for who, text in reasons.items():
                    reasons[who] = "because" if text else ""
                found.append(tuple(sorted(reasons.items())))
            elif (cls.__name__, name) in _FOR_PEOPLE:
                setattr(thing, name, "because" if getattr(thing, name) else "")
                found.append(getattr(thing, name))
            else:
                found.append(self._key(getattr(thing, name), seen))
        return tuple(found)


_SMALL = {str, int, float, NoneType, bool}
_SHARED: dict[type, bool] = {}
_NAMES: dict[type, tuple[str, ...]] = {}


def _is_shared(cls: type) -> bool:
    """Whether objects of this class never change."""
    frozen = is_dataclass(cls) and cls.__dataclass_params__.frozen  # type: ignore[attr-defined]
    shared = issubclass(cls, _PLAIN) or bool(frozen)
    _SHARED[cls] = shared
    return shared


def _attributes(thing: object) -> tuple[str, ...]:
    cls = type(thing)
    names = _NAMES.get(cls)
    if names is None:
        if not cls.__module__.startswith("node.protocol"):
            raise TypeError(f"a machine holds a {cls.__name__}, which nobody said how to copy")
        names = (
            tuple(field.name for field in fields(cls))
            if is_dataclass(cls)
            else tuple(sorted(vars(thing)))
        )
        _NAMES[cls] = names
    return names


def copied(thing: Any, seen: dict[int, Any]) -> Any:
    """Returns a copy of ``thing``.
    ``seen`` maps the objects copied so far to their copies, which preserves aliasing."""
    cls = type(thing)
    shared = _SHARED.get(cls)
    if shared is None:
        shared = _is_shared(cls)
    if shared:
        return thing
    if cls is tuple:
        return tuple([copied(item, seen) for item in thing])
    known = seen.get(id(thing))
    if known is not None:
        return known
    twin: Any
    if cls is list:
        seen[id(thing)] = twin = []
        twin += [copied(item, seen) for item in thing]
    elif cls is dict:
        seen[id(thing)] = twin = {}
        for key, value in thing.items():
            twin[key] = copied(value, seen)
    elif cls is set:
        seen[id(thing)] = twin = set(thing)
    else:
        seen[id(thing)] = twin = object.__new__(cls)
        for name in _attributes(thing):
            value = getattr(thing, name)
            setattr(twin, name, value if _SHARED.get(type(value)) else copied(value, seen))
    return twin


def _ordered(of: dict[Any, Any]) -> list[tuple[Any, Any]]:
    """Returns the items sorted by key.
    Sessions (integer keys) stay in arrival order, because they are processed that way."""
    if len(of) < 2 or isinstance(next(iter(of)), int):
        return list(of.items())
    return sorted(of.items(), key=lambda item: str(item[0]))


def _plain_key(value: Any) -> Hashable:
    """Identifies a change or a register by its chained digest.
    This suffices because all histories in a search start alike."""
    if isinstance(value, Register | Change):
        return (type(value).__name__, value.position)
    return (type(value).__name__, value.change.position if isinstance(value, SnapshotOp) else value)
