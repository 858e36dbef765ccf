"""``gitquorum repo recover --all``: continues from read replicas after a region is lost for good.

While the home region has a majority, each repository that has none is recovered in place (``recover.py``). Otherwise no name or
right can be written any more, so the copies are saved as a backup for a new cluster, which returning nodes cannot join.
"""

from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from rich.console import Group

from node.access.records import REGISTER
from node.command import nodes
from node.command.backup.backup import Run
from node.command.backup.folder import writing
from node.command.backup.salvage import Survivors
from node.command.client import NodeSilent, at_once, get
from node.command.copies import copies
from node.command.output import CommandError, Exit, Output, table
from node.command.recover import recovered
from node.ports.snapshots import Copy
from node.protocol.ids import RepoId

ANSWER_S = 3.0


@dataclass(frozen=True, slots=True)
class Best:
    """The newest copy of one repository."""

    node: str
    copy: Copy


def recover_all(url: str, source: str, into: Path | None, output: Output, *, accept_loss: bool) -> None:
    """A dry run unless ``accept_loss``. ``source`` is a surviving node, or its region."""
    listed = nodes.survey(url)
    members = {each["node_id"]: each for each in listed["nodes"]}
    region = members[name]["region"] if (name := nodes.resolve(url, source)) in members else source
    if region not in (regions := {each["region"] for each in members.values()}):
        raise CommandError(f"there is no node or region {source}; the regions are {', '.join(sorted(regions))}", Exit.USAGE)
    answering = dict(zip(members, at_once(_answers, list(members.values())), strict=True))
    alive = {name: each["url"] for name, each in members.items() if answering[name]}
    if not any(members[name]["region"] == region for name in alive):
        raise CommandError(f"no node of {region} answers", Exit.UNAVAILABLE)
    best = _newest(alive)
    rights = best[REGISTER.key].copy.voters
    lost = {key: each for key, each in best.items() if len(alive.keys() & each.copy.voters.nodes) < each.copy.voters.majority}
    result: dict[str, Any] = {
        "state": "done" if accept_loss else "planned",
        "lost_nodes": sorted(members.keys() - alive),
        "behind_s": max((each["behind_s"] or 0 for each in members.values() if each["region"] == region), default=0),
        "folder": None,
    }
    if all(each.copy.state == "outpost" for each in lost.values()):
        raise CommandError("a majority of every repository's voters answers, so nothing needs recovery")
    if REGISTER.key not in lost:
        if into is not None:
            raise CommandError("the home region works, so repositories are recovered in place: leave out --into", Exit.USAGE)
        problems = _in_place(lost.values(), alive, output, accept_loss=accept_loss)
    elif still := sorted(alive.keys() & rights.nodes):
        raise CommandError(
            f"{', '.join(still)} of the home region still answers, and may have more than the read replicas. Rebuild the home "
            "region from it with 'gitquorum rejoin --accept-loss', or switch it off for good and run this command again"
        )
    else:
        lost, result["folder"], problems = best, str(into or "FOLDER"), []
        if accept_loss:
            best, problems = _save(best, alive, into, output)
    shown = [best[key] for key in sorted(lost) if best[key].copy.state == "live"]
    result["repositories"] = [
        {"repo_id": each.copy.name, "id": each.copy.id, "node_id": each.node, "version": each.copy.position.version}
        for each in shown
    ]
    output.result(result | {"problems": problems}, _text(result))
    if problems:
        raise CommandError("\n".join(problems))


def _in_place(lost: Iterable[Best], urls: Mapping[str, str], output: Output, *, accept_loss: bool) -> list[str]:
    """Returns the refusals: one repository does not keep the others down. The trash goes by id, since its names are free."""
    problems = []
    for each in (each for each in lost if each.copy.state != "outpost"):
        try:
            recovered(
                urls[each.node], each.copy.name if each.copy.state == "live" else each.copy.id, output, accept_loss=accept_loss
            )
        except (CommandError, NodeSilent) as error:
            problems.append(str(error))
    return problems


def _answers(member: Mapping[str, Any]) -> bool:
    """To the surveying node or to this machine: a cut link must not pass for a lost region."""
    with suppress(NodeSilent):
        return bool(member["reachable"] or get(member["url"], "/livez", ANSWER_S).ok)
    return False


def _newest(urls: Mapping[str, str]) -> dict[RepoId, Best]:
    """Names and states are those of the newest list of repositories."""
    found = dict(zip(urls, at_once(copies, list(urls.values())), strict=True))
    lists = {node: {each.id: each for each in listed} for node, listed in found.items() if listed}
    if not lists:
        raise CommandError("every node stores every repository: start the lost nodes empty, and use gitquorum rejoin")
    newest = max(lists.values(), key=lambda listed: listed[REGISTER.key].position.version)
    best = {}
    for key, named in newest.items():
        node = max((node for node in lists if key in lists[node]), key=lambda node: lists[node][key].position.version)
        own = lists[node][key]
        if named.state in ("live", "trash", "outpost"):
            best[key] = Best(node, replace(own, name=named.name, state=named.state))
    return best


def _save(
    best: Mapping[RepoId, Best], urls: Mapping[str, str], into: Path | None, output: Output
) -> tuple[dict[RepoId, Best], list[str]]:
    """Returns the versions that the backup has, and what it lacks."""
    if into is None:
        raise CommandError("the home region is lost, so the copies go into a backup: add --into FOLDER", Exit.USAGE)
    kept = {key: urls[each.node] for key, each in best.items() if each.copy.position.version}
    with closing(Survivors(kept)) as source, writing(into) as folder:
        if folder.numbers():
            raise CommandError(f"{into} has backups, which may be newer in parts: name a new or an empty folder", Exit.USAGE)
        run = Run(source, folder, {}, output)
        made = run.everything()
        folder.add(made, source.level())
    problems = [f"the backup lacks {best[key].copy.name}; save it with: gitquorum repo mirror --local" for key in made.missed]
    problems += [
        f"large files of {best[key].copy.name} were not copied in time; push them again" for key in sorted(run.incomplete)
    ]
    return {
        key: Best(each.node, replace(each.copy, position=made.repositories[key].position)) if key in made.repositories else each
        for key, each in best.items()
    }, problems


def _text(result: Mapping[str, Any]) -> Group:
    rows = [
        (each["repo_id"], each["version"] or "none", each["node_id"] if each["version"] else "")
        for each in result["repositories"]
    ]
    lines = [
        f"no answer from {', '.join(result['lost_nodes'])}; the copies are at least {result['behind_s']:,.0f} s old",
        "lost: every push with a higher version, the record of past pushes, and LFS locks",
    ]
    if result["state"] == "planned":
        into = f" --into {result['folder']}" if result["folder"] else ""
        lines.append(f"nothing was changed; to do it, switch the lost nodes off for good, and add --accept-loss{into}")
    elif result["folder"]:
        lines.append(f"next: set up a cluster with another name, and run: gitquorum restore {result['folder']}")
        lines.append(f"then repeat any change of rights after the version of {REGISTER} above")
    return Group(table(("repository", "kept version", "from"), rows), "", *lines)
