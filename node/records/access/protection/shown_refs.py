"""Keeps the name of a protected branch leading to that branch when a repository is read.

A push cannot add a ref that would hide such a branch (``protect.py``). But the ref may be older
than the rule, come with an import or a restore, or win a race with the branch's creation. While it
points to another commit than the branch, it is *withheld*: it is advertised to neither fetches nor
pushes, and a short name does not resolve to it. It remains stored, so the APIs and a push still
reach it by its full name.
"""

import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import cached_property

from node.protocol.model.ids import RefName
from node.protocol.model.register import Register
from node.records.access.protection.protect import rules_of
from node.records.access.protection.ref_patterns import lookup
from node.records.access.protection.short_names import HIDING_PREFIXES, branches_hidden_by
from node.records.access.state import AccessState

_BRANCHES = "refs/heads/"


class ShownRefs:
    """The refs of a register that are not withheld."""

    def __init__(self, access: AccessState, register: Register) -> None:
        self.register = register
        self._access = access

    def __contains__(self, ref: object) -> bool:
        return ref in self.register.refs and not self._is_withheld(RefName(str(ref)))

    def withholds(self, ref: str) -> bool:
        return ref in self.register.refs and ref not in self

    def withheld(self) -> list[RefName]:
        return list(filter(self._is_withheld, self.namesakes()))

    def namesakes(self) -> list[RefName]:
        """Returns the refs that are withheld, or will be once their branch moves.
        A repository may have 100,000 refs, so a single expression preselects them."""
        beginnings = {
            literal[len(_BRANCHES) :]
            for literal in (pattern.partition("*")[0] for pattern in self._patterns)
            if literal.startswith(_BRANCHES) or _BRANCHES.startswith(literal)
        }
        if not beginnings:
            return []
        prefixes = "|".join(HIDING_PREFIXES)
        names = "|".join(map(re.escape, sorted(beginnings)))
        could_hide = re.compile(f"(?!{_BRANCHES})(?:{prefixes})(?:{names})").match
        return list(filter(self._branches_of, filter(could_hide, self.register.refs)))

    def for_listing(self, others: Iterable[RefName] = ()) -> Register:
        """Returns the register without the withheld refs and these others.
        It does not match what is stored."""
        omitted = [*self.withheld(), *others]
        if not omitted:
            return self.register
        return replace(self.register, refs=self.register.refs.changed(dict.fromkeys(omitted)))

    def _is_withheld(self, ref: RefName) -> bool:
        refs = self.register.refs
        value = refs[ref]
        return any(refs[each].oid != (value.peeled or value.oid) for each in self._branches_of(ref))

    def _branches_of(self, ref: RefName) -> list[RefName]:
        """Returns the protected branches that the ref would hide."""
        refs = self.register.refs
        hidden = branches_hidden_by(ref)
        return [each for each in hidden if each in refs and self._is_reserved(each)]

    @cached_property
    def _patterns(self) -> list[str]:
        rules = rules_of(self._access, self.register.repository)
        patterns = (rule.pattern for rule in rules if rule.reserves_names)
        return [self.register.head if each == "HEAD" else each for each in patterns]

    @cached_property
    def _is_reserved(self) -> Callable[[str], str]:
        return lookup(dict.fromkeys(self._patterns, "yes"))
