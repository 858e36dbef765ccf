"""Removes a rule from the real core, by replacing a method for the duration of a ``with`` block.

``rewritten`` edits a method's source and compiles it in the method's module. The replaced text must
occur exactly once. So if the core changes, the mutation fails instead of silently doing nothing,
and has to be updated.
"""

import inspect
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from types import ModuleType
from typing import Any


class Stale(Exception):
    """A mutation is out of date: the core no longer contains the text that the mutation
    replaces."""


@dataclass(frozen=True, slots=True)
class Patch:
    """One attribute of one class (or module), and its replacement."""

    owner: Any
    name: str
    make: Callable[[Any], Any]

    @contextmanager
    def planted(self) -> Iterator[None]:
        original = inspect.getattr_static(self.owner, self.name)
        setattr(self.owner, self.name, self.make(original))
        try:
            yield
        finally:
            setattr(self.owner, self.name, original)


@dataclass(frozen=True, slots=True)
class Mutation:
    """A planted bug, which removes one rule."""

    name: str
    rule: str
    """Where the rule is defined: a label in node/protocol/RULES.md, such as ``C3``, or a file
    name."""
    removes: str
    """The behavior removed by the mutation."""
    patches: tuple[Patch, ...]
    schedule: str = ""
    """A schedule that breaks an invariant when the rule is removed."""
    profile: str = ""
    """The schedule profile (``faults.py``) in which this rule matters.
    An empty string selects all profiles."""
    scenario: str = ""
    """The directed scenario (``directed.py``) that fails without this rule.
    Used for bugs that random schedules seldom find."""

    @contextmanager
    def planted(self) -> Iterator[None]:
        with ExitStack() as stack:
            for patch in self.patches:
                stack.enter_context(patch.planted())
            yield


def rewritten(owner: type | ModuleType, name: str, *changes: tuple[str, str]) -> Patch:
    """Returns a patch that replaces pieces of the source of ``owner.name``.
    Each piece must occur exactly once."""

    def make(original: Any) -> Any:
        is_property = isinstance(original, property)
        function = original.fget if is_property else original
        text = textwrap.dedent(inspect.getsource(function))
        for old, new in changes:
            if text.count(old) != 1:
                raise Stale(
                    f"{owner.__name__}.{name} holds {old!r} {text.count(old)} times, not once"
                )
            text = text.replace(old, new)
        text = text.replace("@property\n", "", 1) if is_property else text
        scope: dict[str, Any] = {}
        exec(
            compile(text, f"<{owner.__name__}.{name}, mutated>", "exec"),
            function.__globals__,
            scope,
        )
        return property(scope[function.__name__]) if is_property else scope[function.__name__]

    return Patch(owner, name, make)


def replaced(owner: Any, name: str, function: Any) -> Patch:
    """Replaces ``owner.name`` completely."""
    return Patch(owner, name, lambda _: function)
