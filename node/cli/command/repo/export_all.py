"""``gitquorum repo export --all``: prints what an export has saved and left out."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from node.cli.client.errors import CommandError
from node.cli.command.output import Output
from node.cli.exporting.all_repositories import Outcome, Saved, export_all
from node.common.text.printable import printable
from node.common.text.wording import counted


def export_and_report(url: str, path: Path, output: Output, *, missing_files: bool) -> None:
    """Raises ``CommandError``, after printing the result, if something was not saved."""
    outcome = export_all(url, path, output)
    output.result(_as_json(outcome), "\n".join(map(printable, _lines(outcome))))
    if outcome.failed:
        repositories = counted(len(outcome.failed), "repository", "repositories")
        raise CommandError(
            f"{repositories} could not be saved; remove the cause, and run the command again"
        )
    unsaved = sum(each.unsaved_files for each in outcome.saved)
    if unsaved and not missing_files:
        raise CommandError(
            f"{path} is complete except for {counted(unsaved, 'large file')}; "
            "to accept that, add --missing-files"
        )


def _as_json(outcome: Outcome) -> dict[str, Any]:
    repositories = [
        {
            "repo_id": each.repo_id,
            "folder": str(each.folder),
            "new": each.new,
            "large_files": each.large_files,
            "releases": each.releases,
            "pull_requests": each.pull_requests,
            "missing_files": list(each.lacking),
            "unlisted_files": each.unlisted_files,
        }
        for each in outcome.saved
    ]
    return {
        "folder": str(outcome.folder),
        "repositories": repositories,
        "failed": [{"repo_id": name, "reason": why} for name, why in outcome.failed.items()],
        "kept": list(map(str, outcome.kept)),
        "trash": [{"repo_id": each["repo_id"], "id": each["id"]} for each in outcome.trash],
        "left_out": outcome.left_out,
    }


def _lines(outcome: Outcome) -> Iterator[str]:
    repositories = counted(len(outcome.saved), "repository", "repositories")
    files = counted(sum(each.large_files for each in outcome.saved), "large file")
    releases = counted(sum(each.releases for each in outcome.saved), "release")
    yield f"saved {repositories} in {outcome.folder}, with {files} and {releases}"
    if pulls := sum(each.pull_requests for each in outcome.saved):
        yield f"saved {counted(pulls, 'pull request')}"
    sections = {
        "left out": outcome.left_out,
        "left in the trash (a cluster admin can save one with repo export --id ID)": [
            f"{each['repo_id']}, with the ID {each['id']}" for each in outcome.trash
        ],
        "kept from earlier runs, but no longer shown by the cluster": list(map(str, outcome.kept)),
        "missing large files": [line for each in outcome.saved for line in _missing(each)],
        "failed": [f"{name}: {why}" for name, why in outcome.failed.items()],
    }
    for heading, lines in sections.items():
        if lines:
            yield f"{heading}:"
            yield from (f"  {line}" for line in lines)


def _missing(saved: Saved) -> Iterator[str]:
    for file, lack in saved.lacking.items():
        yield f"{saved.repo_id}: {file}: {lack.reason}"
    if saved.unlisted_files:
        files = counted(saved.unlisted_files, "file")
        yield f"{saved.repo_id}: {files} without a pointer, which a cluster admin can save"
