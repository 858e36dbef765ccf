"""``gitquorum access export | import``: all accounts, groups, rights and hooks as one JSON document.

An import makes the cluster match the document. It first shows the differences, and applies them only with ``--yes``. It sends
only those differences, so it does not overwrite concurrent changes to other settings.
"""

import json
import secrets
from collections.abc import Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from node.access.basis import with_bases
from node.access.changes import changes_of
from node.access.edit import edited, storable
from node.access.hooks import PREFIX
from node.access.parts import ID_BYTES, split, tags_of
from node.access.records import CREDENTIAL_PREFIX, NAME_LISTS, RecordRefused, decode, encode
from node.access.state import AccessState
from node.answers.access import SettingChange, WhoAmI
from node.answers.records import ShownRecord
from node.client.records import Patch, applied, portions, records, renames_in
from node.client.rest import get, linearizable_reads
from node.client.writes import show_notes
from node.command.access.renames import in_present_names, renames_missing_from
from node.command.options import Apply, NodeUrl
from node.command.output import CommandError, Exit, Output, table
from node.command.repo.repositories import each_listed, present_name
from node.common.text.access_records import shown_change
from node.common.text.files import InvalidFile, read_json
from node.protocol.levels import HIGHEST
from node.protocol.model.names import NameRefused

FILE_BYTES_MAX = 1024**3
VALUE_LENGTH_MAX = 60

CLOSING = (
    ("disabled", True),
    ("archived", True),
    *((flag, None) for flag in ("admin", "public", "internal", "writers_create")),
)
"""The (field, value) pairs that can only revoke access. Other removals, such as of a rule or an expiry, often widen access."""
GIVING = ("tokens", "keys", "links", "jobs", "grants", "members")
"""Removing a whole entry from one of these fields can revoke access, but never widen it."""


def export(url: NodeUrl) -> None:
    """Print all records as JSON: accounts, groups, repository settings and token hashes."""
    # The output includes full hook URLs. It also includes token hashes, so that tokens still work after an import. The secrets
    # themselves are not stored. An imported hook keeps its secret if the cluster has the same ``hook_key``.
    _check_admin(url)
    found = dict(sorted(records(url).items()))
    Output(as_json=True).result(found)


@linearizable_reads()
def import_(
    url: NodeUrl,
    file: Annotated[Path, typer.Argument(help="As printed by: gitquorum access export", metavar="FILE")],
    output: Output,
    *,
    yes: Apply = False,
) -> dict[str, Any]:
    """Replace all access records with the records in a file, and remove all others. Without --yes, this is a dry run."""
    wanted = _read(file)
    _check_admin(url)
    before = records(url)
    _check_same_names(file, wanted, before)
    wanted = in_present_names(wanted, before)
    there = {name for repo in each_listed(url) if (name := repo["repo_id"].lower()) in wanted}
    _check_not_renamed(url, file, wanted, there)
    possible, left_out = possible_of(_living(wanted), there, before.keys() - _living(before).keys())
    if left_out:
        output.progress(f"skipped because they no longer exist: {', '.join(left_out[:20])}{' …' * (len(left_out) > 20)}")
    patch = difference(_living(before), as_migrated(possible, before))
    patch |= {name: wanted[name] for name in renames_in(wanted) if name not in before}
    if not patch:
        output.result({"patch": {}, "changed": False, "changes": []}, "the cluster already matches the file")
        return {}
    steps = steps_of(patch, before)
    changes = _dry_run_steps(steps, before)
    rows = [(name, setting, _short(value)) for name, each in patch.items() for setting, value in _leaves(name, each)]
    if not yes:
        said = table(("record", "setting", "would be"), rows)
        output.result({"patch": patch, "changed": False, "changes": changes}, said)
        output.progress("nothing was changed; to do it, add --yes")
        return patch
    for number, (portion, basis) in enumerate(with_bases(steps, before), start=1):
        failed = f"stopped before step {number} of {len(steps)}; run it again to resume"
        show_notes(
            applied(url, portion, failed, check_with=f"gitquorum access import {file}", wikis=False, basis=basis), output
        )
    output.result({"patch": patch, "changed": True, "changes": changes}, table(("record", "setting", "is now"), rows))
    return patch


def difference(before: Any, after: Any) -> dict[str, Any]:
    """Returns the merge patch (RFC 7396) that turns ``before`` into ``after``."""
    patch: dict[str, Any] = {name: None for name in before if name not in after}
    for name, value in after.items():
        old = before.get(name)
        if isinstance(value, dict) and isinstance(old, dict):
            if inner := difference(old, value):
                patch[name] = inner
        elif name not in before or old != value:
            patch[name] = value
    return patch


def as_migrated(wanted: Mapping[str, ShownRecord], present: Mapping[str, ShownRecord]) -> dict[str, ShownRecord]:
    """Treats a hook of an earlier release as equal to the record that the cluster's migration has made of it."""
    return {
        name: present[name] if {"owned": present.get(name, {}).get("owned"), **record} == present.get(name) else record
        for name, record in wanted.items()
    }


def _check_same_names(file: Path, wanted: dict[str, ShownRecord], before: dict[str, ShownRecord]) -> None:
    """Refuses a file that has an account or a group under another name, because the import would remove that owner."""
    for old, new in renames_in(before).items():
        if old in wanted and wanted[old].get("kind") != "removed":
            advice = f"export again, or use the new name in {file}, also for its repositories"
            raise CommandError(f"nothing was changed: {old} was renamed to {new}; {advice}", Exit.USAGE)
    for kind, old, new in renames_missing_from(before, wanted):
        problem = f"nothing was changed: in {file}, {old} is renamed to {new}"
        raise CommandError(f"{problem}; first run: gitquorum {kind} rename {old} {new}", Exit.USAGE)


def _check_not_renamed(url: str, file: Path, wanted: Mapping[str, ShownRecord], there: AbstractSet[str]) -> None:
    """Refuses a file that has a repository only under a former name, because the import would remove its settings."""
    for name in sorted(each for each in wanted.keys() - there if "/" in each):
        if (present := present_name(url, name).lower()) not in wanted:
            advice = f"export again, or use the new name in {file}"
            raise CommandError(f"nothing was changed: {name} was renamed to {present}; {advice}", Exit.USAGE)


def _living(everything: dict[str, ShownRecord]) -> dict[str, ShownRecord]:
    """Filters out removed accounts and groups, which stay removed."""
    return {name: record for name, record in everything.items() if record.get("kind") != "removed"}


def possible_of(
    wanted: dict[str, ShownRecord], there: AbstractSet[str], removed: AbstractSet[str]
) -> tuple[dict[str, ShownRecord], list[str]]:
    """Returns the records to import, and the names to skip. Missing repositories and removed accounts or groups are skipped."""
    left_out = [name for name in wanted if name in removed or ("/" in name and name not in there)]
    return {name: _without(each, removed) for name, each in wanted.items() if name not in left_out}, left_out


def _without(record: ShownRecord, removed: AbstractSet[str]) -> ShownRecord:
    """Returns the record without its references to removed accounts and groups."""
    result = record.copy()
    for what in ("grants", "members"):
        if what in result:
            result[what] = {who: role for who, role in result[what].items() if who not in removed}
    if "protect" in result:
        result["protect"] = rules_naming(result["protect"], lambda who: who not in removed)
    return result


def rules_naming(rules: Mapping[str, Mapping[str, Any]], is_kept: Callable[[str], bool]) -> dict[str, Any]:
    """Returns protection rules without the roles, accounts and groups that are not kept."""

    def kept(names: list[str]) -> list[str]:
        return [name for name in names if name.startswith(CREDENTIAL_PREFIX) or is_kept(name)]

    return {
        pattern: {field: kept(value) if field in NAME_LISTS else value for field, value in rule.items()}
        for pattern, rule in rules.items()
    }


def steps_of(patch: Patch, before: dict[str, ShownRecord]) -> list[Patch]:
    """Splits a patch into ordered requests. Revocations come first, and each account precedes the records that mention it."""
    ordered = dict(sorted(patch.items(), key=lambda item: _order(*item)))
    if len(steps := list(portions(ordered, before))) == 1:
        return steps
    first = {name: taken for name, each in patch.items() if name in before and (taken := _revocations(each or {}))}
    # An owner's rules may name any account or group, so they come last.
    last = {name: {"protect": each["protect"]} for name, each in patch.items() if "/" not in name and "protect" in (each or {})}
    ordered |= {name: {field: value for field, value in patch[name].items() if field != "protect"} for name in last}
    return [*portions(first, before), *portions(ordered, before), *portions(last, before)]


def _revocations(patch: Patch) -> Patch:
    """Returns the part of a record's patch that only revokes access."""
    taken: Patch = {}
    for name, value in patch.items():
        if (name, value) in CLOSING or (name in GIVING and value is None):
            taken[name] = value
        elif name in GIVING and (gone := [label for label, entry in value.items() if entry is None]):
            taken[name] = dict.fromkeys(gone)
    return taken


def _dry_run_steps(steps: list[Patch], before: dict[str, ShownRecord]) -> list[SettingChange]:
    """Tries the steps on a local copy, validating them as a node would, and returns their changes. This way a bad file cannot
    stop an import halfway."""
    new_id, changes = partial(secrets.token_hex, ID_BYTES), list[SettingChange]()
    copy = AccessState().updated(
        tags_of({name: split(decode(name, json.dumps(each).encode()), new_id) for name, each in before.items()})
    )
    for step in steps:
        try:
            changes += map(shown_change, changes_of(copy, changed := edited(copy, step)))
            copy = copy.updated(storable(changed, HIGHEST, new_id))
        except (RecordRefused, NameRefused) as error:
            raise CommandError(f"nothing was changed: {error}", Exit.USAGE) from error
    return changes


def as_stored(found: dict[str, ShownRecord]) -> dict[str, ShownRecord]:
    """Returns the records as a node would store them: validated, and without defaults. Raises ``RecordRefused``."""
    return {name: json.loads(encode(decode(name, json.dumps(each).encode()))) for name, each in found.items()}


def _read(file: Path) -> dict[str, ShownRecord]:
    try:
        found = read_json(file, FILE_BYTES_MAX)
    except InvalidFile as error:
        raise CommandError(f"{error}; expected the output of: gitquorum access export", Exit.USAGE) from error
    except OSError as error:
        raise CommandError(
            f"{file} cannot be read: {error}; to create the file, run: gitquorum access export", Exit.USAGE
        ) from error
    if not isinstance(found, dict) or not all(isinstance(record, dict) for record in found.values()) or not found:
        raise CommandError(f"{file} has no access records; to create a valid file, run: gitquorum access export", Exit.USAGE)
    try:
        return as_stored(found)
    except RecordRefused as error:
        raise CommandError(f"nothing was changed: {error}; fix the error in {file}", Exit.USAGE) from error


def _check_admin(url: str) -> None:
    """Requires a cluster admin. Other callers see only some records, so their export or import would be incomplete."""
    answer = get(url, "/whoami").require("access records cannot be read", WhoAmI)
    if not answer.get("cluster_admin"):
        raise CommandError(f"{answer.get('name', 'anonymous')} cannot see all records: this requires a cluster admin")


def _leaves(name: str, patch: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yields (setting, new value) for each change in one record's patch."""
    if not isinstance(patch, dict) or not patch or "sha256" in patch:
        yield path, patch
        return
    for key, value in patch.items():
        yield from _leaves(name, value, f"{path}.{key}" if path else key)


def _short(value: Any) -> str:
    if value is None:
        return "removed"
    if isinstance(value, dict) and "sha256" in value:  # a token, whose scope matters more than its hash
        value = {"may": "write"} | {field: each for field, each in value.items() if field != "sha256"}
    text = value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= VALUE_LENGTH_MAX or not isinstance(value, str) else f"{text[:VALUE_LENGTH_MAX]}…"


def _order(name: str, patch: Any) -> int:
    if patch is None:
        return 3
    return 2 if "/" in name or name.startswith(PREFIX) else 1 if "members" in patch else 0
