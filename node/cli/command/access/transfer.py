"""``gitquorum access export | import``: all accounts, groups, rights and hooks as one JSON
document.

An import makes the cluster match the document. It first shows the differences, and applies them
only with ``--yes``. It sends only those differences, so it does not overwrite concurrent changes to
other settings.
"""

import json
import secrets
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.patches import as_stored, difference, possible_of, steps_of
from node.cli.client.records import Patch, change, records, renames_in
from node.cli.client.renames import in_present_names, renames_missing_from
from node.cli.client.repositories import each_listed, present_name
from node.cli.client.rest import get, linearizable_reads
from node.cli.client.writes import show_notes
from node.cli.command.options import Apply, NodeUrl, never_ask
from node.cli.command.output import Output, table
from node.cli.command.previews import review
from node.common.answers.access import SettingChange, WhoAmI
from node.common.answers.records import ShownRecord
from node.common.text.files import InvalidFile, read_json
from node.common.text.shell import quoted
from node.migrations.hooks import as_migrated
from node.protocol.model.names import NameRefused
from node.records.access.basis import with_bases
from node.records.access.changes import changes_of
from node.records.access.descriptions import shown_change
from node.records.access.edit import edited, storable
from node.records.access.parts import ID_BYTES, split, tags_of
from node.records.access.records import RecordRefused, decode
from node.records.access.removals import removed_by_all
from node.records.access.state import AccessState

FILE_BYTES_MAX = 1024**3
VALUE_LENGTH_MAX = 60


def export(url: NodeUrl) -> None:
    """Print all records as JSON: accounts, groups, repository settings and token hashes."""
    # The output includes full hook URLs. It also includes token hashes, so that tokens still work
    # after an import. The secrets themselves are not stored. An imported hook keeps its secret if
    # the cluster has the same ``hook_key``.
    _check_admin(url)
    found = dict(sorted(records(url).items()))
    Output(as_json=True).result(found)


@linearizable_reads()
def import_(
    url: NodeUrl,
    file: Annotated[
        Path,
        typer.Argument(
            description="A file with the output of gitquorum access export.", metavar="FILE"
        ),
    ],
    output: Output,
    *,
    yes: Apply = False,
) -> dict[str, Any]:
    """Replace the access records with those in a file. Records that the file lacks are removed.
    Without --yes, this is a dry run."""
    wanted = _read(file)
    _check_admin(url)
    before = records(url)
    _check_same_names(file, wanted, before)
    wanted = in_present_names(wanted, before)
    listed = [repo["repo_id"].lower() for repo in each_listed(url)]
    there = wanted.keys() & listed
    _check_not_renamed(url, file, wanted, there)
    possible, left_out = possible_of(_living(wanted), there, before.keys() - _living(before).keys())
    if left_out:
        more = " …" if len(left_out) > 20 else ""
        output.progress(f"skipped because they no longer exist: {', '.join(left_out[:20])}{more}")
    patch = difference(_living(before), as_migrated(possible, before))
    patch |= {name: wanted[name] for name in renames_in(wanted) if name not in before}
    if not patch:
        output.result(
            {"patch": {}, "changed": False, "changes": []}, "the cluster already matches the file"
        )
        return {}
    steps = steps_of(patch, before)
    changes = _dry_run_steps(steps, before)
    rows = [
        (name, setting, _short(value))
        for name, each in patch.items()
        for setting, value in _leaves(each)
    ]
    review(removed_by_all(before, patch), output, never_ask)
    for name in listed:
        owner = name.partition("/")[0]
        if owner in patch and owner not in before:
            output.progress(f"the repository {name} will belong to the new owner {owner}")
    if not yes:
        said = table(("record", "setting", "would be"), rows)
        output.result({"patch": patch, "changed": False, "changes": changes}, said)
        output.progress("nothing was changed; to do it, add --yes")
        return patch
    for number, (portion, basis) in enumerate(with_bases(steps, before), start=1):
        failed = f"stopped before step {number} of {len(steps)}; run it again to resume"
        show_notes(
            change(
                url,
                portion,
                failed,
                check_with=f"gitquorum access import {quoted(file)}",
                wikis=False,
                basis=basis,
                settles_later=True,  # the file says which credentials and hooks remain
                consent=never_ask,  # this point is reached only with --yes
            ),
            output,
        )
    output.result(
        {"patch": patch, "changed": True, "changes": changes},
        table(("record", "setting", "is now"), rows),
    )
    return patch


def _check_same_names(
    file: Path, wanted: dict[str, ShownRecord], before: dict[str, ShownRecord]
) -> None:
    """Refuses a file that has an account or a group under another name, because the import would
    remove that owner."""
    for old, new in renames_in(before).items():
        if old in wanted and wanted[old].get("kind") != "removed":
            advice = f"export again, or use the new name in {file}, also for its repositories"
            raise CommandError(
                f"nothing was changed: {old} was renamed to {new}; {advice}", Exit.USAGE
            )
    for kind, old, new in renames_missing_from(before, wanted):
        problem = f"nothing was changed: in {file}, {old} is renamed to {new}"
        raise CommandError(f"{problem}; first run: gitquorum {kind} rename {old} {new}", Exit.USAGE)


def _check_not_renamed(
    url: str, file: Path, wanted: Mapping[str, ShownRecord], there: AbstractSet[str]
) -> None:
    """Refuses a file that has a repository only under a former name, because the import would
    remove its settings."""
    for name in sorted(each for each in wanted.keys() - there if "/" in each):
        present = present_name(url, name).lower()
        if present not in wanted:
            advice = f"export again, or use the new name in {file}"
            raise CommandError(
                f"nothing was changed: {name} was renamed to {present}; {advice}", Exit.USAGE
            )


def _living(everything: dict[str, ShownRecord]) -> dict[str, ShownRecord]:
    """Filters out removed accounts and groups, which stay removed."""
    return {name: record for name, record in everything.items() if record.get("kind") != "removed"}


def _dry_run_steps(steps: list[Patch], before: dict[str, ShownRecord]) -> list[SettingChange]:
    """Tries the steps on a local copy, validating them as a node would, and returns their changes.
    This way a bad file cannot stop an import halfway."""
    new_id = partial(secrets.token_hex, ID_BYTES)
    changes = list[SettingChange]()
    current = {
        name: split(decode(name, json.dumps(each).encode()), new_id)
        for name, each in before.items()
    }
    copy = AccessState().updated(tags_of(current))
    for step in steps:
        try:
            changed = edited(copy, step)
            changes += map(shown_change, changes_of(copy, changed))
            copy = copy.updated(storable(changed, new_id))
        except (RecordRefused, NameRefused) as error:
            raise CommandError(f"nothing was changed: {error}", Exit.USAGE) from error
    return changes


def _read(file: Path) -> dict[str, ShownRecord]:
    try:
        found = read_json(file, FILE_BYTES_MAX)
    except InvalidFile as error:
        raise CommandError(
            f"{error}; expected the output of: gitquorum access export", Exit.USAGE
        ) from error
    except OSError as error:
        raise CommandError(
            f"{file} cannot be read: {error}; to create the file, run: gitquorum access export",
            Exit.USAGE,
        ) from error
    if (
        not isinstance(found, dict)
        or not all(isinstance(record, dict) for record in found.values())
        or not found
    ):
        raise CommandError(
            f"{file} has no access records; to create a valid file, run: gitquorum access export",
            Exit.USAGE,
        )
    try:
        return as_stored(found)
    except RecordRefused as error:
        raise CommandError(
            f"nothing was changed: {error}; fix the error in {file}", Exit.USAGE
        ) from error


def _check_admin(url: str) -> None:
    """Requires a cluster admin.
    Other callers see only some records, so their export or import would be incomplete."""
    answer = get(url, "/whoami").require("access records cannot be read", WhoAmI)
    if not answer.get("cluster_admin"):
        raise CommandError(
            f"{answer.get('name', 'anonymous')} cannot see all records: "
            "this requires a cluster admin"
        )


def _leaves(patch: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yields (setting, new value) for each change in one record's patch."""
    if not isinstance(patch, dict) or not patch or "sha256" in patch:
        yield path, patch
        return
    for key, value in patch.items():
        yield from _leaves(value, f"{path}.{key}" if path else key)


def _short(value: Any) -> str:
    if value is None:
        return "removed"
    # A token, whose scope matters more than its hash.
    if isinstance(value, dict) and "sha256" in value:
        value = {"may": "write"} | {
            field: each for field, each in value.items() if field != "sha256"
        }
    if not isinstance(value, str):
        return json.dumps(value)
    return value if len(value) <= VALUE_LENGTH_MAX else f"{value[:VALUE_LENGTH_MAX]}…"
