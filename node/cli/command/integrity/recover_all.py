"""``gitquorum repo recover --all``: recovers every repository that has lost its majority, whatever
its state.

If ``gitquorum/access`` has a majority, repositories are recovered in place (``in_place.py``).
Otherwise, names and permissions cannot be written, so the copies are saved as a backup for a new
cluster. Nodes that return later cannot join that cluster.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from typing import Any

from rich.console import Group

from node.cli.backup import BackupRun, BackupSet, Destination, Source, writing
from node.cli.client import nodes
from node.cli.client.copies import copies
from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.client.stored import stranded
from node.cli.command.integrity.in_place import consequences, recovered
from node.cli.command.output import Output, table
from node.common.answers.members import ListedNode
from node.protocol.model.change import Change, PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.quorum import majority
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import Block
from node.records.catalog.references import reference
from node.service.quorum_loss.reports import Stored
from node.service.repositories.snapshot_reports import Copy

ANSWER_S = 3.0


@dataclass(frozen=True, slots=True)
class Best:
    """The newest copy of one repository."""

    node: str
    copy: Copy


def recover_all(
    url: str, source: str | None, into: Destination | None, output: Output, *, accept_loss: bool
) -> None:
    """Recovers all repositories. Without ``accept_loss``, this is a dry run.
    ``source`` is a surviving node or its region."""
    members = {each["node_id"]: each for each in nodes.survey(url)["nodes"]}
    answering = dict(zip(members, at_once(_answers, list(members.values())), strict=True))
    alive = {name: each["url"] for name, each in members.items() if answering[name]}
    if source is None:
        survivors = [members[name] for name in alive]
    else:
        survivors = _region(url, source, members, alive)
    cut_off = {name for name in alive if not members[name]["reachable"]}
    lost = [each for each in stranded(url) if not _has_majority(each, cut_off)]
    if not lost:
        raise CommandError(
            "every repository still has a majority of its voters, so nothing needs recovery"
        )
    result: dict[str, Any] = {
        "state": "done" if accept_loss else "planned",
        "lost_nodes": sorted(members.keys() - alive),
        "behind_s": max((each["behind_s"] or 0 for each in survivors), default=0),
        "folder": None,
    }
    rights = next((each for each in lost if each.id == ACCESS_REPOSITORY.key), None)
    if rights is None:
        if into is not None:
            raise CommandError(
                "the home region works, so repositories are recovered in place: leave out --into",
                Exit.USAGE,
            )
        result["repositories"], problems = _in_place(
            lost, url, alive, output, accept_loss=accept_loss
        )
    else:
        _check_home_is_lost(rights, members, alive, into)
        best = _newest(alive)
        result["folder"] = str(into or "FOLDER")
        problems = []
        if accept_loss:
            best, problems = _save(best, alive, into, output)
        result["repositories"] = [
            _saved_row(best[key]) for key in sorted(best) if best[key].copy.state == "live"
        ]
        result["left_out"] = [
            f"{_reference(each)}; save it with: {_mirror(each)}"
            for each in best.values()
            if each.copy.state == "trash" and each.copy.position.version
        ]
    output.result(result | {"problems": problems}, _text(result, problems, into))
    if problems:
        raise CommandError("\n".join(problems))


def _region(
    url: str, source: str, members: Mapping[str, ListedNode], alive: Collection[str]
) -> list[ListedNode]:
    """Returns the nodes of the region selected by ``--from``."""
    name = nodes.resolve(url, source)
    region = members[name]["region"] if name in members else source
    regions = {each["region"] for each in members.values()}
    if region not in regions:
        raise CommandError(
            f"there is no node or region {source}; the regions are {', '.join(sorted(regions))}",
            Exit.USAGE,
        )
    if not any(members[name]["region"] == region for name in alive):
        raise CommandError(f"no node of {region} answers", Exit.UNAVAILABLE)
    return [each for each in members.values() if each["region"] == region]


def _has_majority(repository: Stored, cut_off: Collection[str]) -> bool:
    """Whether a majority of the voters is reachable, either from the cluster or from this
    machine."""
    counted = [
        node for node in repository.voters if node in repository.answering or node in cut_off
    ]
    return len(counted) >= majority(len(repository.voters))


def _check_home_is_lost(
    rights: Stored,
    members: Mapping[str, ListedNode],
    alive: Collection[str],
    into: Destination | None,
) -> None:
    """Raises an error if a voter in the home region still answers.
    In a single-region cluster, ``into`` skips this check."""
    still = ", ".join(node for node in rights.voters if node in alive)
    if not still:
        return
    if len({each["region"] for each in members.values()}) > 1:
        raise CommandError(
            f"{still} in the home region still answers, and may have newer data than the read "
            "replicas. Rebuild the home region with 'gitquorum rejoin --accept-loss', "
            "or shut the node down for good and run this command again"
        )
    if into is None:
        raise CommandError(
            f"{ACCESS_REPOSITORY} has lost its majority, so nothing can be recovered in place. "
            f"Start the lost nodes with empty disks and rebuild them from {still} with 'gitquorum "
            "rejoin --accept-loss'. If their keys are lost too, "
            "add --into FOLDER to save the surviving copies as a backup for a new cluster"
        )


def _in_place(
    lost: Iterable[Stored], url: str, urls: Mapping[str, str], output: Output, *, accept_loss: bool
) -> tuple[list[dict[str, Any]], list[str]]:
    """Returns a row for each recovered repository, and the errors.
    One failure does not stop the others."""
    rows = []
    problems = []
    for each in lost:
        try:
            report = recovered(
                urls.get(each.source or "", url),
                each.id,
                output,
                accept_loss=accept_loss,
                by_id=True,
            )
        except (CommandError, NodeSilent) as error:
            problems.append(str(error))
            continue
        version = report["version"] if each.state in ("live", "trash", "outpost") else 0
        row: dict[str, object] = {
            "repo_id": each.name,
            "id": each.id,
            "node_id": each.source,
            "version": version,
            "state": each.state,
        }
        rows.append(
            row
            | {"new_id": report["new_id"], "consequences": list(consequences(report, each.source))}
        )
    return rows, problems


def _saved_row(best: Best) -> dict[str, Any]:
    copy = best.copy
    return {
        "repo_id": copy.name,
        "id": copy.id,
        "node_id": best.node,
        "version": copy.position.version,
        "state": copy.state,
    }


def _reference(best: Best) -> str:
    return reference(best.copy.id, best.copy.name, best.copy.state)


def _mirror(best: Best) -> str:
    return f"gitquorum repo export --id {best.copy.id} --local --node {best.node}"


def _answers(member: ListedNode) -> bool:
    """Whether the member is reachable from the queried node or from this machine.
    A cut link may block just one route."""
    with suppress(NodeSilent):
        return bool(member["reachable"] or get(member["url"], "/livez", ANSWER_S).ok)
    return False


def _newest(urls: Mapping[str, str]) -> dict[RepoId, Best]:
    """Finds the newest copy of each repository.
    Names and states come from the newest list of repositories."""
    found = dict(zip(urls, at_once(copies, list(urls.values())), strict=True))
    lists = {node: {each.id: each for each in listed} for node, listed in found.items()}
    newest = max(lists.values(), key=lambda listed: listed[ACCESS_REPOSITORY.key].position.version)
    best = {}
    for key, named in newest.items():
        node = max(
            (node for node in lists if key in lists[node]),
            key=lambda node: lists[node][key].position.version,
        )
        own = lists[node][key]
        if named.state in ("live", "trash", "outpost"):
            best[key] = Best(node, replace(own, name=named.name, state=named.state))
    return best


def _save(
    best: Mapping[RepoId, Best], urls: Mapping[str, str], into: Destination | None, output: Output
) -> tuple[dict[RepoId, Best], list[str]]:
    """Saves the copies as a backup.
    Returns the saved versions, and a message for each item that the backup lacks."""
    if into is None:
        raise CommandError(
            "the home region is lost, so the surviving copies must be saved as a backup: "
            "add --into FOLDER",
            Exit.USAGE,
        )
    kept = {key: urls[each.node] for key, each in best.items() if each.copy.position.version}
    with closing(Survivors(kept)) as source, writing(into) as folder:
        if folder.numbers():
            raise CommandError(
                f"{into} has backups, which may hold newer data: specify a new or an empty folder",
                Exit.USAGE,
            )
        folder.check_writable()
        run = BackupRun(source, folder, None, output)
        made = run.save_cluster()
        folder.add(made, run.format)
    problems = [
        f"the backup lacks {_reference(best[key])}; save it with: {_mirror(best[key])}"
        for key in made.missed
    ]
    problems += [
        f"large files of {_reference(best[key])} were not copied in time; push them again"
        for key in sorted(run.incomplete)
    ]
    updated = dict(best)
    for key, held in best.items():
        if key in made.repositories:
            position = made.repositories[key].position
            updated[key] = Best(held.node, replace(held.copy, position=position))
    return updated, problems


def _text(
    result: Mapping[str, Any], problems: Collection[str], backups: Destination | None
) -> Group:
    named = [
        (reference(each["id"], each["repo_id"], each["state"]), each)
        for each in result["repositories"]
    ]
    rows = [
        (name, each["version"] or "none", each["node_id"] if each["version"] else "")
        for name, each in named
    ]
    age = f"; the copies are at least {result['behind_s']:,.0f} s old" if result["behind_s"] else ""
    lines = (
        [f"no answer from {', '.join(result['lost_nodes'])}{age}"] if result["lost_nodes"] else []
    )
    lines += (f"{name}: {line}" for name, each in named for line in each.get("consequences", ()))
    if result["folder"]:
        lines.append("lost: every push with a higher version, and the reflog")
        lines += (f"not in the backup: {name}" for name in result["left_out"])
    folder = backups.quoted if backups else "FOLDER"
    if result["state"] == "planned":
        into = f" --into {folder}" if result["folder"] else ""
        lines.append(
            "nothing was changed; to do it, switch the lost nodes off for good, "
            f"and add --accept-loss{into}"
        )
    elif result["folder"]:
        lines.append(
            f"next: set up a cluster with another name, and run: gitquorum restore {folder}"
        )
        lines.append(
            f"then repeat any change of rights after the version of {ACCESS_REPOSITORY} above"
        )
    elif problems:
        lines.append("next: solve the problems below, and run this command again")
    elif result["lost_nodes"]:
        lines.append("next: drain each lost node, and remove it with: gitquorum node remove NODE")
    return Group(table(("repository", "kept version", "from"), rows), "", *lines)


class Survivors(Source):
    """Reads each repository from the surviving node that ``urls`` assigns to it. It needs no
    majority, and verifies snapshots as usual."""

    def __init__(self, urls: Mapping[RepoId, str]) -> None:
        super().__init__(urls[ACCESS_REPOSITORY.key], local=True)
        self._urls = urls
        self._sources = {url: Source(url, local=True) for url in set(urls.values())}

    def close(self) -> None:
        super().close()
        for source in self._sources.values():
            source.close()

    def _of(self, repository: RepoId) -> Source:
        return self._sources[self._urls[repository]]

    def repositories(self) -> Iterator[RepoId]:
        return iter(self._urls)

    def snapshot(
        self, repository: RepoId, unless: Register | None = None, *, with_tags: bool = True
    ) -> tuple[Register, Iterable[bytes]] | None:
        if repository not in self._urls:
            return None
        return self._of(repository).snapshot(repository, unless, with_tags=with_tags)

    def changes(self, repository: RepoId, since: int, until: int) -> Iterator[Change]:
        return self._of(repository).changes(repository, since, until)

    def copy(self, repository: RepoId, pack: PackRef, folder: BackupSet) -> bool:
        return self._of(repository).copy(repository, pack, folder)

    def block(self, repository: RepoId, since: int, until: int) -> Block | None:
        return self._of(repository).block(repository, since, until)

    def copy_file(
        self, repository: RepoId, file: LargeFile, folder: BackupSet, kind: str = "lfs"
    ) -> bool:
        return self._of(repository).copy_file(repository, file, folder, kind)
