"""The rules that a source has, and their translation into this cluster's rules."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import get_args

import msgspec

from node.cli.importing.protection.globs import BRANCHES, Glob
from node.cli.importing.protection.rule import UNRESTRICTED, Allowed, Rule
from node.records.access.protection.fields import Protection
from node.records.access.protection.protect import ALWAYS
from node.records.pulls.owners.file import Host
from node.records.pulls.records import Method

Methods = frozenset[Method]

HEAD = "HEAD"
ALL_METHODS = Methods(get_args(Method))


class Lack(StrEnum):
    """The requirements that several hosts have, and that a rule here cannot express."""

    PEOPLE = "it names people, teams or keys of the source"
    SIGNATURES = "it requires signed commits"
    LINEAR_HISTORY = "it requires a linear history"
    CONVERSATIONS = "it requires resolved conversations"
    DEPLOY_KEYS = "it lets deploy keys push, which a rule here cannot name"
    APPS = "it makes an exception for apps, which a rule here cannot name"
    ONE_APP = "it accepts a status only from one app, and here any writer may report it"


@dataclass(frozen=True, slots=True)
class SourceRule:
    name: str
    """What the source calls the rule."""
    refs: Sequence[Glob | str]
    """A string is already a pattern of this cluster."""
    rule: Rule
    lacks: Sequence[str] = ()
    """The requirements that ``rule`` cannot express."""
    exceptions: Sequence[Glob | str] = ()
    is_stand_in: bool = False
    """Whether ``rule`` only stands in for a rule that could not be read."""
    methods: Methods = ALL_METHODS
    """The merge methods that the rule allows."""

    def existing(self, refs: Collection[str], head: str | None) -> set[str]:
        """Returns those of the refs to which the rule applies."""

        def matching(globs: Sequence[Glob | str]) -> set[str]:
            names = {head if each == HEAD else each for each in globs}
            found = (each.matching(refs) for each in globs if isinstance(each, Glob))
            return {ref for ref in refs if ref in names}.union(*found)

        return matching(self.refs) - matching(self.exceptions)


@dataclass(slots=True)
class SourceRules:
    rules: list[SourceRule] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    """Why rules that probably exist are unknown. They fail the import."""
    warnings: list[str] = field(default_factory=list)
    """Why further rules cannot be ruled out."""
    withheld: Collection[str] = ()
    """The refs that another cluster hides from fetches because of these rules."""
    lacks: list[str] = field(default_factory=list)
    """The requirements of the repository's settings that no rule expresses."""
    methods: Methods = ALL_METHODS
    """The merge methods that the repository's settings allow."""
    deletes_branches: bool | None = None
    """It is ``None`` if the source does not show its merge settings."""
    host: Host | None = None
    """The host for which ``CODEOWNERS`` was written, unless that is a gitquorum cluster."""
    misread: Mapping[str, str] = frozendict()
    """As in ``Directory``."""


@dataclass(frozen=True, slots=True)
class Merging:
    """The merge settings, which here are the same for all branches of a repository."""

    methods: Methods
    deletes_branches: bool | None
    is_complete: bool
    """Whether everything that may forbid a method could be read."""
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class Translation:
    rules: Mapping[str, Rule]
    """The rules by pattern."""
    stand_ins: Collection[str]
    """The patterns whose rules are not completely known."""
    missing: Sequence[str]
    """Names each rule of the source that these rules do not fully express."""
    merging: Merging
    unnamed: Collection[str] = ()
    """The patterns whose rules name people for whom this run knows no accounts."""


def stand_in(branch: str, reason: str, known: Rule = UNRESTRICTED) -> SourceRule:
    """Reserves a protected branch for admins, because its rule is unknown."""
    lack = f"it cannot be read, so only admins may write to the branch here ({reason})"
    rule = Rule(push=Allowed.ADMINS) & known
    return SourceRule(branch, [BRANCHES + branch], rule, [lack], is_stand_in=True)


def lacking[Text: str](requirements: Mapping[Text, object]) -> list[str]:
    """Returns the descriptions of the requirements that are switched on."""
    return [description for description, is_on in requirements.items() if is_on]


def translate(found: SourceRules, refs: Collection[str], head: str | None) -> Translation:
    """``refs`` and ``head`` are the source's. Rules for the same pattern are combined."""
    rules: dict[str, Rule] = {}
    stand_ins = set[str]()
    unnamed = set[str]()
    missing = list(found.problems)
    merging = _merging(found, refs, head)
    if lacks := [*found.lacks, *_unenforced(found.methods, merging)]:
        missing.append(f"the repository: {'; '.join(lacks)}")
    for each in found.rules:
        patterns, is_lasting = _patterns(each, refs, head)
        lacks = [*each.lacks, *_unenforced(each.methods, merging)]
        if not is_lasting:
            lacks.append("its pattern has no equivalent here, so it covers no future refs")
        if lacks:
            missing.append(f"the rule {each.name}: {'; '.join(lacks)}")
        for pattern in patterns:
            rules[pattern] = rules.get(pattern, UNRESTRICTED) & each.rule
        if each.is_stand_in:
            stand_ins.update(patterns)
        if Lack.PEOPLE in each.lacks and not each.rule.lists:
            unnamed.update(patterns)

    for pattern, rule in list(rules.items()):
        try:
            msgspec.convert(rule.stored(), Protection)
        except msgspec.ValidationError as error:
            missing.append(f"the rule {pattern}: only admins may write here, because {error}")
            rules[pattern] = Rule(push=Allowed.ADMINS).naming(force=rule.stored()["force"])
        if rule.stored() == (Rule() if pattern in ALWAYS else UNRESTRICTED).stored():
            del rules[pattern]
    return Translation(rules, stand_ins, missing, merging, unnamed)


def _merging(found: SourceRules, refs: Collection[str], head: str | None) -> Merging:
    """Keeps the methods that the settings and all rules allow. If those contradict each other, the
    rules of the default branch come first."""
    methods = found.methods or ALL_METHODS
    warnings = []
    restricting = [each for each in found.rules if each.methods != ALL_METHODS]
    for each in sorted(restricting, key=lambda each: head not in each.existing(refs, head)):
        common = methods & each.methods
        if common and common != methods:
            methods = common
            warnings.append(f"the merge methods of the rule {each.name} apply to all branches here")
    has_gaps = found.problems or found.warnings or any(each.is_stand_in for each in found.rules)
    is_complete = found.deletes_branches is not None and not has_gaps
    return Merging(methods, found.deletes_branches, is_complete, warnings)


def _unenforced(methods: Methods, merging: Merging) -> list[str]:
    if not methods:
        return ["it allows only merge methods that do not exist here"]
    if merging.methods <= methods:
        return []
    allowed = " or ".join(sorted(methods))
    return [f"it merges only by {allowed}, and here all branches have the same methods"]


def _patterns(rule: SourceRule, refs: Collection[str], head: str | None) -> tuple[set[str], bool]:
    """Returns the patterns, and whether they cover future refs too. Where no pattern fits, each
    existing ref gets a rule of its own."""
    if rule.exceptions:
        return rule.existing(refs, head), False
    patterns = set[str]()
    is_lasting = True
    for each in rule.refs:
        if isinstance(each, str):
            patterns.add(each)
        elif equivalent := each.patterns(refs):
            patterns.update(equivalent)
        else:
            patterns |= each.matching(refs)
            is_lasting = False
    return patterns, is_lasting
