"""``setup --force``: puts the node that a machine already has aside, so that another can be set up.
Nothing is deleted.

Its data moves to ``data/.former/TIME``, as in a reset, and its keys and settings to
``.former/TIME``. Callers act as the folder's owner.
"""

import stat
from contextlib import suppress
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.deploy.local.home import Home
from node.cli.deploy.running.statuses import node_statuses
from node.common.platform.operator_files import RESCUED
from node.common.text.wording import counted, some
from node.records.access.records import SYSTEM
from node.storage.files import fsync, write_private_text
from node.storage.reset import FORMER, request_reset, reset_if_requested
from node.storage.volumes import own_entries

_STAYS = ("data", FORMER)


def repositories_in(folder: Path) -> str:
    """Describes the repositories in a node's folder."""
    names = sorted(
        f"{each.parent.name}/{each.stem}"
        for each in folder.glob("data/[!.]*/*.git")
        if each.parent.name != SYSTEM
    )
    aside = [name for name in (FORMER, RESCUED) if any(folder.glob(f"data/{name}/*"))]
    described = counted(len(names), "repository", "repositories") + (
        f" ({some(names)})" if names else ""
    )
    return described + (f" and those in {' and '.join(aside)}" if aside else "")


def standings(home: Home, *, trust_list: bool = False) -> tuple[str, list[str]]:
    """Returns the standing of the machine's node, if it answers, and the other members that count
    it as one of them. If no other node answers, ``trust_list`` goes by the node's own list
    instead."""
    with suppress(CommandError):
        me = next((node.id for node in home.load().nodes if node.folder == home.folder), "")
        reports = {state["id"]: state["health"] or {} for state in node_statuses(home)}
        members = {
            node: report for node, report in reports.items() if report.get("standing") == "member"
        }
        peers = [
            node
            for node, report in members.items()
            if any(peer["node_id"] == me for peer in report["peers"])
        ]
        if trust_list and me and not any(report for node, report in reports.items() if node != me):
            peers = [node for node in reports if node != me]
        return str(reports.get(me, {}).get("standing", "")), peers
    return "", []


def settings_of(folder: Path) -> Path | None:
    """Returns the ``node.toml`` of the machine's node, or of the last one that was put aside."""
    candidates = (folder / "node.toml", *sorted(folder.glob(f"{FORMER}/*/node.toml"), reverse=True))
    return next((each for each in candidates if each.is_file()), None)


def put_aside(folder: Path) -> Path:
    """Returns the new place of the data.
    All files are copied before any is removed, so a complete set always exists."""
    data = request_reset(folder / "data", may_found=True)
    kept = folder / FORMER / data.name
    files = sorted(
        (each for each in own_entries(folder) if each.name not in _STAYS),
        key=lambda each: each.name == "node.toml",
    )
    kept.mkdir(mode=0o700, parents=True, exist_ok=True)
    for file in files:
        if file.is_file() and not file.is_symlink():
            write_private_text(
                kept / file.name, file.read_bytes(), stat.S_IMODE(file.stat().st_mode)
            )
        else:
            file.rename(kept / file.name)
    for each in (kept, kept.parent):
        fsync(each)
    reset_if_requested(folder / "data", folder / "key.pem")
    for file in reversed(files):
        file.unlink(missing_ok=True)
    fsync(folder)
    return data
