"""Writes the source's rules to a repository, and lets the import pass them.

A rule that an import has written follows the source, until an admin changes or removes it
(``baseline.py``). From then on it is the admin's: no import writes it again, and it applies to
imports as to any push. No import deletes a rule.

The source has already applied its rules to the commits that arrive. So while an import writes refs,
it is exempt from the imported rules that are in its way (``protection/exemptions.py``).
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.client.exemptions import exempted
from node.cli.client.patches import rules_naming
from node.cli.client.records import Patch, change_record
from node.cli.client.repositories import path_of
from node.cli.client.rest import get
from node.cli.importing.baseline import Baseline
from node.cli.importing.protection.rule import (
    UNRESTRICTED,
    Rule,
    as_patch,
    names_people,
    spelled_out,
)
from node.cli.importing.protection.source_rules import HEAD, Translation
from node.common.answers.access import ProtectionRules
from node.common.answers.records import ShownRecord
from node.protocol.model.names import RepositoryName
from node.records.access.protection.fields import ALLOWING, in_force
from node.records.access.protection.ref_patterns import lookup
from node.records.access.records import ROLES, RULES_MAX

Stored = dict[str, Any]
"""A rule with all of its fields."""


class RuleCopier:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(
        self, url: str, repository: RepositoryName, source: Translation, baseline: Baseline
    ) -> None:
        self.written = 0
        """The number of rules that this run has added or changed."""
        self._url = url
        self._repository = repository
        self._source = source
        self._baseline = baseline
        self._check_with = f"gitquorum repo protect {repository}"
        self._refusal = "" if baseline.has_settings else "this cluster has no access control"

    @contextmanager
    def exempting(self, refs: Collection[str] | None) -> Iterator[None]:
        """Writes the rules, and meanwhile lets this client write ``refs``. They may include
        ``HEAD``. ``None`` stands for all refs."""
        if self._refusal:
            yield
            return
        own: dict[str, Stored] = {}

        def plan() -> dict[str, Stored]:
            present = self._present()
            own.clear()
            own.update(self._own(present))
            self.written = sum(present.get(pattern) != rule for pattern, rule in own.items())
            return own

        try:
            self._write(plan)
        except CommandError as error:
            if error.code in (Exit.UNAVAILABLE, Exit.UNKNOWN):
                raise
            self._refusal = str(error)
            self.written = 0
            own.clear()
        in_the_way = [
            pattern
            for pattern, rule in own.items()
            if _binds_admins(rule) and (refs is None or any(map(lookup({pattern: "yes"}), refs)))
        ]
        with exempted(self._url, self._repository.key, in_the_way) if own else nullcontext():
            yield

    def compare(self, head: str | None) -> tuple[list[str], list[str]]:
        """Returns the rules of the source that this cluster does not enforce. The second list has
        those that an admin has weakened after they had arrived."""
        missing = list(self._source.missing)
        weakened = []
        enforced = self._enforced(head) if self._source.rules else {}
        present = self._present()
        for pattern, rule in self._source.rules.items():
            if pattern in self._source.stand_ins:
                continue
            here = enforced.get(_resolved(pattern, head), UNRESTRICTED)
            if rule.lists:
                here = Rule.exactly(present[pattern]) if pattern in present else UNRESTRICTED
            if here.covers(rule):
                continue
            if self._baseline.wrote(pattern, _remembered(rule.stored())):
                weakened.append(f"the rule {pattern} was weakened or removed here, and stays so")
            elif self._refusal:
                missing.append(f"the rule {pattern}: {self._refusal}")
            elif pattern in present or self._baseline.knows(pattern):
                missing.append(f"the rule {pattern}: an admin has chosen a weaker one here")
            else:
                missing.append(f"the rule {pattern}: a repository can have only {RULES_MAX} rules")
        return missing, weakened

    def _present(self) -> dict[str, Stored]:
        rules = self._baseline.record.get("protect", {})
        return {pattern: spelled_out(rule) for pattern, rule in rules.items()}

    def _own(self, present: Mapping[str, Stored]) -> dict[str, Stored]:
        """Returns the rules that are the import's, as they must be now."""
        wanted = {pattern: rule.stored() for pattern, rule in self._source.rules.items()}
        own = {
            pattern: rule
            for pattern, rule in present.items()
            if self._baseline.wrote(pattern, _remembered(rule)) or rule == wanted.get(pattern)
        }
        # A killed run of 0.10.0 has left its account in such a rule.
        left = {
            pattern: rule
            for pattern, rule in present.items()
            if pattern not in own and self._baseline.wrote(pattern, rule)
        }
        own |= rules_naming(left, ROLES.__contains__)
        lasting = dict(own)
        room = RULES_MAX - len(present)
        covering = lookup(dict.fromkeys(own, "yes"))
        for pattern, rule in wanted.items():
            if pattern in self._source.stand_ins and covering(pattern):
                continue
            if pattern in self._source.unnamed and names_people(own.get(pattern, {})):
                continue  # An earlier run knew the people whom this one does not.
            if pattern in own:
                lasting[pattern] = rule
            elif pattern not in present and not self._baseline.knows(pattern) and room > 0:
                lasting[pattern] = rule
                room -= 1
        return lasting

    def _write(self, plan: Callable[[], Mapping[str, Stored]]) -> None:
        """``plan`` is called again if an admin changes the same rules at the same time."""

        def patch_of(_: ShownRecord) -> Patch:
            present = self._present()
            rules = plan()
            new = {
                pattern: as_patch(rule)
                for pattern, rule in rules.items()
                if present.get(pattern) != rule
            }
            patch = self._baseline.patch(
                {pattern: _remembered(rule) for pattern, rule in rules.items()}
            )
            return patch | ({"protect": new} if new else {})

        if patch_of(self._baseline.read()):
            change_record(
                self._url,
                self._repository.key,
                self._baseline.read,
                patch_of,
                "the protection rules were not written",
                check_with=self._check_with,
            )
            self._baseline.read()

    def _enforced(self, head: str | None) -> dict[str, Rule]:
        """Combines the repository's rules with its owner's. Only an admin may see them."""
        answer = get(self._url, f"{path_of(self._repository)}/protection")
        if answer.status == 403:
            self._refusal = self._refusal or answer.reason
            return {}
        found: dict[str, Rule] = {}
        for each in answer.require("the protection rules cannot be read", ProtectionRules)["rules"]:
            pattern = _resolved(each["pattern"], head)
            found[pattern] = found.get(pattern, UNRESTRICTED) & Rule.of(each)
        return found


def _remembered(rule: Stored) -> object:
    """Returns the value of which the baseline has the digest. It tells a rule that names imported
    people from one with a forgotten exemption (``leftovers.py``)."""
    return ["people", rule] if names_people(rule) else rule


def _resolved(pattern: str, head: str | None) -> str:
    return head if head and pattern == HEAD else pattern


def _binds_admins(rule: Stored) -> bool:
    lists = (field.of(rule) for field in in_force(rule) if field.name in ALLOWING)
    return any(set(names).isdisjoint(ROLES) for names in lists)
