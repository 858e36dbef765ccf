"""``gitquorum repo protect``: the protection rules of a repository, or of all repositories of an
owner."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from shlex import quote
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import (
    Patch,
    change_record,
    record,
    record_key,
)
from node.cli.client.repositories import each_listed, path_of, repository_name
from node.cli.client.rest import NodeSilent, get
from node.cli.command.access.rule_options import NO_APPROVALS, NO_STATUSES, RuleOptions, option_of
from node.cli.command.options import Confirm, Consent, From, NodeUrl, never_ask
from node.cli.command.output import Output, table
from node.cli.command.previews import drops_more, review
from node.common.answers.access import ProtectionRule, ProtectionRules
from node.common.answers.records import ShownRecord, ShownRule
from node.common.answers.repositories import Repository
from node.records.access.descriptions import ANY_REPORTER
from node.records.access.protection.fields import (
    CREDENTIAL_PREFIX,
    EVERY_WRITER,
    SETTINGS,
    Aspect,
    Holds,
    RuleJson,
    in_force,
    summary,
)
from node.records.access.protection.protect import ALWAYS, full_pattern
from node.records.access.protection.ref_patterns import lookup, overlap
from node.records.access.protection.reporters import why_unknown
from node.records.access.protection.rule_patches import adds_approvals, completed
from node.records.access.protection.short_names import branches_hidden_by
from node.records.access.removals import added_to, removed_by

Target = Annotated[
    str,
    typer.Argument(
        description="A repository, or an owner for all of its repositories.", metavar="OWNER[/REPO]"
    ),
]

_DEFAULT = {field.name: field.of({}) for field in in_force({})}
_REQUIRED = {"required statuses": Aspect.STATUSES, "required approvals": Aspect.REVIEW}
_ADD_HINT = "to extend a list instead of replacing it, use --add"
_WITHHELD_NAMED = 5
_CHECKED_MAX = 200


def protect(
    url: NodeUrl,
    name: Target,
    pattern: Annotated[
        str | None,
        typer.Argument(
            description=(
                "The refs to protect, such as main, 'release/*', '*-stable' or 'refs/tags/v*'. "
                "HEAD means the default branch. Omit it to show the rules."
            )
        ),
    ],
    output: Output,
    options: Annotated[RuleOptions, From(RuleOptions)],
    *,
    add: Annotated[
        bool,
        typer.Option(
            "--add",
            description="Add the given statuses and names to the rule's lists, and keep the rest.",
        ),
    ] = False,
    off: Annotated[bool, typer.Option("--off", description="Remove this rule.")] = False,
    confirm: Confirm = never_ask,
    consent: Consent = never_ask,
) -> None:
    """Restrict who may push to a branch, and require statuses or approvals. A push must satisfy
    every rule that matches the branch.

    When you change an existing rule, the settings that you omit stay as they are. A list that you
    give replaces the present one, unless you use --add."""
    name = name.removesuffix("/*")
    key = record_key(name)
    rule = options.patch(adds=add)
    if off and rule:
        raise CommandError(
            "--off cannot be used with --push, --force or any option about statuses or approvals",
            Exit.USAGE,
        )
    if pattern is not None:
        refs = full_pattern(pattern)
        _change(url, name, key, refs, None if off else rule, output, confirm, consent, add=add)
    elif rule or off:
        raise CommandError(
            f"name a branch or a pattern, as in: gitquorum repo protect {name} main", Exit.USAGE
        )
    else:
        _show(url, name, key, output)


def _change(
    url: str,
    name: str,
    key: str,
    refs: str,
    rule: Patch | None,
    output: Output,
    confirm: Confirm,
    consent: Consent,
    *,
    add: bool,
) -> None:
    reporters = rule.get("reporters") if rule else None
    tokens = [each for each in reporters or () if each.startswith(CREDENTIAL_PREFIX)]

    def extended(found: ShownRecord) -> Patch | None:
        present = _own(key, found).get(refs)
        return added_to(present, rule) if rule and present is not None else rule

    def applied(found: ShownRecord, patch: Patch | None) -> Patch:
        return {"protect": {refs: patch and _completed(_own(key, found).get(refs, {}), patch)}}

    def patch_of(found: ShownRecord) -> Patch:
        if rule:
            _check_settings(name, refs, _own(key, found).get(refs), rule)
        if "/" in key:  # the node refuses any token in an owner's rule
            before = _own(key, found).get(refs, {}).get("reporters", ())
            reason = why_unknown(tokens, before, found.get("tokens", {}), found.get("jobs", {}))
            if reason:
                raise CommandError(reason, Exit.USAGE)
        adding = applied(found, extended(found))
        patch = adding if add else applied(found, rule)
        removals = removed_by(key, found, patch)
        with_add = removed_by(key, found, adding)
        add_keeps_more = refs in found.get("protect", {}) and removals != with_add
        ask = consent if drops_more(removals, with_add) else confirm
        review(removals, output, ask, _ADD_HINT if add_keeps_more else "")
        return patch

    see = f"gitquorum repo protect {name}"
    read = partial(record, url, key, entries=bool(tokens))
    found, answer = change_record(
        url, key, read, patch_of, f"{refs} keeps its protection", check_with=see
    )
    own = _own(key, found)
    done = {"changed": bool(answer.get("changed")), "changes": answer.get("changes", [])}

    if add:
        rule = extended(found)
        _warn_of_open_lists(rule or {}, output)
    old = own.get(refs, {})
    if rule and adds_approvals(old, rule) and "strict" not in {**old, **rule}:
        output.warning(
            "the rule is now --strict: a pull request must contain the branch's tip, so that the "
            "statuses still test the files that land; to accept untested merges, add --no-strict"
        )
    rule = rule and _completed(old, rule)
    _warn_of_exemptions(old, rule or {}, output)
    if rule and rule.get("statuses"):
        rule = {"strict": old.get("strict"), "bypass": old.get("bypass")} | rule
        if "reporters" not in old and "reporters" not in rule:
            output.warning(
                f"{ANY_REPORTER}, even those of a token limited to other refs; to choose, "
                "add --reporter NAME"
            )
    if rule is None and refs in ALWAYS and "/" in key:
        output.warning(f"{refs} keeps the default rule; to open it: {see} '{refs}' --force write")
    elif rule is None and refs not in own:
        output.warning(f"there was no rule for {refs}; see: {see}")
    _warn_of_overlaps(url, name, key, refs, own, output)
    if rule is not None:
        _warn_of_withheld_refs(url, name, refs, output)
    kind = "repo_id" if "/" in key else "owner"
    output.result({kind: key, "protect": {refs: rule}, **done})


def _completed(present: ShownRule, patch: Patch) -> Patch:
    """Adds what follows from the patch. ``--no-status`` keeps ``strict`` for a rule's approvals."""
    rule = {**present, **patch}
    if patch.get("statuses", ()) is None and rule.get("approvals") is None:
        return {**patch, "strict": None}
    return dict(completed(present, patch))


def _check_settings(name: str, refs: str, present: ShownRule | None, patch: Patch) -> None:
    """Refuses a patch with a setting that would have no effect in the rule."""
    only_removes = patch in (NO_STATUSES, NO_APPROVALS, NO_STATUSES | NO_APPROVALS)
    if only_removes and present is None:
        raise CommandError(
            f"{name} has no rule for {refs}; see: gitquorum repo protect {name}", Exit.NOT_FOUND
        )
    rule = {**(present or {}), **patch}
    if patch.keys() & NO_APPROVALS.keys() and "approvals" not in rule:
        raise CommandError(
            f"the rule for {refs} requires no pull request: add --approvals N", Exit.USAGE
        )
    needing_statuses = patch.keys() & {*NO_STATUSES, "strict"}
    if "approvals" in rule or (present or {}).get("strict"):
        needing_statuses -= {"strict"}
    if rule.get("strict") or (present or {}).get("bypass"):
        needing_statuses -= {"bypass"}
    if needing_statuses and "statuses" not in rule:
        raise CommandError(
            f"the rule for {refs} requires no status: add --status CONTEXT", Exit.USAGE
        )


def _warn_of_open_lists(rule: Patch, output: Output) -> None:
    for field in SETTINGS:
        if field.default == EVERY_WRITER and "write" in (rule.get(field.name) or ()):
            output.warning(
                f"{option_of(field)} still includes every writer; to restrict it, omit --add"
            )


def _warn_of_exemptions(old: ShownRule, patch: Patch, output: Output) -> None:
    """Names those who stay exempt from the statuses or approvals that the patch requires."""
    for field in in_force({**patch, "strict": False}):
        if field.holds is Holds.EXEMPT and field.is_set(old) and field.name not in patch:
            output.warning(
                f"the rule still exempts {', '.join(field.of(old))} from {field.aspect}; "
                f"to end that, add {option_of(field, 'no-')}"
            )


def _warn_of_overlaps(
    url: str, name: str, key: str, refs: str, own: dict[str, ShownRule], output: Output
) -> None:
    head, inherited = _context(url, name) if "/" in key else ("HEAD", [])

    def resolved(pattern: str) -> str:
        return head if pattern == "HEAD" else pattern

    see = f"gitquorum repo protect {name}"
    others = [(each, "") for each in sorted(own.keys() - {refs})]
    others += [(each["pattern"], each["owner"] or "") for each in inherited]
    for other, owner in others:
        if overlap(resolved(refs), resolved(other)):
            whose = f"the rule of {owner}" if owner else "the rule"
            output.warning(f"{whose} for {other} applies too, and may still refuse; see: {see}")


def _warn_of_withheld_refs(url: str, name: str, refs: str, output: Output) -> None:
    """It never fails, because the change has succeeded."""
    with suppress(NodeSilent, CommandError):
        for repository in _covered(url, name, output):
            shown = get(url, path_of(repository_name(repository))).body_as(Repository)
            covers = lookup({shown.get("head", "") if refs == "HEAD" else refs: "yes"})
            withheld = [
                ref
                for ref in shown.get("withheld", ())
                if any(map(covers, branches_hidden_by(ref)))
            ]
            if withheld:
                more = " and others" if len(withheld) > _WITHHELD_NAMED else ""
                output.warning(
                    f"fetches of {repository} leave out a ref that would hide a protected branch, "
                    f"so rename or delete {', '.join(withheld[:_WITHHELD_NAMED])}{more}"
                )


def _covered(url: str, name: str, output: Output) -> Iterator[str]:
    """Yields the repository with this name, or the first repositories of this owner."""
    if "/" in name:
        yield name
        return
    listed = each_listed(url, name.lower())
    yield from (each["repo_id"] for each in islice(listed, _CHECKED_MAX))
    if next(listed, None):
        output.warning(
            f"only the first {_CHECKED_MAX} repositories of {name} were checked for tags that have "
            "the name of a protected branch; fetches leave such tags out"
        )


def _show(url: str, name: str, key: str, output: Output) -> None:
    """Shows the rules by pattern.
    The key of an inherited rule begins with its owner and a colon, which no ref contains."""
    found = record(url, key, entries=False)
    own = {refs: _DEFAULT | rule for refs, rule in _own(key, found).items()}
    inherited = _inherited(url, name) if "/" in key else []
    rules: dict[str, RuleJson] = {
        **own,
        **{f"{each['owner']}:{each['pattern']}": each for each in inherited},
    }

    columns = {
        "refs": [*own, *(each["pattern"] for each in inherited)],
        "who may push": [", ".join(rule["push"]) for rule in rules.values()],
        "who may also force-push, delete, move a tag": [
            ", ".join(rule["force"]) for rule in rules.values()
        ],
    }
    for heading, aspect in _REQUIRED.items():
        cells = [_required(rule, aspect) for rule in rules.values()]
        if any(cells):
            columns[heading] = cells
    if inherited:
        columns["inherited from"] = [""] * len(own) + [each["owner"] or "" for each in inherited]
    rows = list(zip(*columns.values(), strict=True))
    output.result(
        rules,
        table(tuple(columns), rows) if rules else f"{key} has no rules for all of its repositories",
    )


def _required(rule: RuleJson, aspect: Aspect) -> str:
    notes = summary(rule, aspect)
    # The column's heading names these two.
    if "statuses" in notes:
        notes["statuses"] = ", ".join(map(quote, rule["statuses"]))
    if "approvals" in notes:
        notes["approvals"] = str(rule["approvals"])
    return "; ".join(notes.values())


def _own(key: str, found: ShownRecord) -> dict[str, ShownRule]:
    """Returns the rules of an owner, or those of a repository including the default ones."""
    always: dict[str, ShownRule] = {pattern: {} for pattern in ALWAYS if "/" in key}
    return {**always, **found.get("protect", {})}


def _inherited(url: str, name: str) -> list[ProtectionRule]:
    answer = get(url, f"{path_of(repository_name(name))}/protection")
    if answer.status == 404:  # the repository does not exist
        return []
    return [rule for rule in answer.require(name, ProtectionRules)["rules"] if rule["owner"]]


def _context(url: str, name: str) -> tuple[str, list[ProtectionRule]]:
    """Fetches the default branch and the inherited rules for warnings.
    It never fails, because the change has succeeded."""
    try:
        repository = get(url, path_of(repository_name(name))).body_as(Repository)
        return repository.get("head", "HEAD"), _inherited(url, name)
    except NodeSilent, CommandError:
        return "HEAD", []
