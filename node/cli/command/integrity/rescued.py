"""``gitquorum repo rescue``: brings back the pushes that exist only in a node's ``.rescued``
folder, as new repositories."""

import os
import re
import tempfile
from contextlib import chdir
from hashlib import sha256
from pathlib import Path
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import owner_name
from node.cli.client.rest import get, linearizable_reads
from node.cli.client.sending.local import LocalGitFailed, LocalRepository
from node.cli.command.options import Apply, From, NodeUrl, home_of
from node.cli.command.output import Output
from node.cli.command.own_folder import use_folder
from node.cli.deploy.local.folders import data_dir_of
from node.cli.deploy.local.home import Home
from node.cli.deploy.machine_node import MachineNode, as_owner_of, choose_home
from node.cli.importing import Job, import_repository
from node.common.answers.access import AccessPage
from node.common.platform.operator_files import SAVED, unsaved
from node.common.text.wording import some
from node.storage.files import fsync

OWNER = "rescued"
NAME_LENGTH_MAX = 80

_LABEL = re.compile(r"^refs/rescued/[^/]+/")


def _with_files(context: typer.Context) -> Home:
    """Prefers the machine's node to a login, because only that has files."""
    home = home_of(context)
    if not context.obj.home_is_named:
        home = choose_home(home, "node", named=False)
        use_folder(context, home, named=False)
    if isinstance(home, MachineNode):
        # git fails in a folder that it may not read, and warns of such a home.
        context.with_resource(chdir("/"))
        os.environ["HOME"] = "/nonexistent"
        context.with_resource(as_owner_of(home.folder))
    return home


@linearizable_reads()
def rescue(
    home: Annotated[Home, From(_with_files)],
    url: NodeUrl,
    output: Output,
    owner: Annotated[
        str | None,
        typer.Option(description=f"The owner of the new repositories. Default: {OWNER}."),
    ] = None,
    yes: Apply = False,
) -> None:
    """Copy pushes from this machine's .rescued folders into new private repositories, if the
    cluster lacks them. Deletes nothing."""
    folders = [
        each
        for node in home.load().nodes
        if node.config.is_file()
        for each in unsaved(data_dir_of(node))
    ]
    if (
        folders
        and owner is None
        and get(url, f"/access?name={OWNER}").body_as(AccessPage).get("records", {}).get(OWNER)
    ):
        raise CommandError(
            f"{OWNER} is an account or a group, and could read the pushes; choose one with --owner",
            Exit.USAGE,
        )
    found = []
    lines = []
    for folder in folders:
        refs = {
            _LABEL.sub("refs/", ref): oid for ref, oid in LocalRepository(folder).refs().items()
        }
        lacking = _lacking(folder, refs)
        name = f"{owner_name(owner or OWNER)}/{_new_name(folder)}" if lacking else None
        if yes:
            if name:
                _import(url, folder, refs, name, output)
            (folder / SAVED).touch()
            fsync(folder)
        found.append({"folder": str(folder), "refs": lacking, "repo_id": name})
        if name:
            lines.append(f"{folder}: {some(lacking)} {'are in' if yes else 'go to'} {name}")
        else:
            lines.append(f"{folder}: nothing is missing")
    if folders and not yes:
        lines.append("nothing was changed; to do it, add --yes")
    output.result(
        {"done": yes, "rescued": found},
        "\n".join(lines) or "no rescued repository on this machine is unsaved",
    )


def _lacking(folder: Path, refs: dict[str, str]) -> list[str]:
    """Returns the refs whose targets this node's current copy does not reach.
    Without a copy, that is all of them."""
    owner, _, rest = folder.name.partition("--")
    current = LocalRepository(folder.parents[1] / owner / f"{rest.rpartition('.git-')[0]}.git")
    try:
        present = current.present(refs.values())
        lines = current.lines("rev-list", "--objects", "--stdin", "--not", "--all", given=present)
        reached = present.difference(line.partition(" ")[0] for line in lines)
    except LocalGitFailed:
        reached = set()
    return sorted(ref for ref, oid in refs.items() if oid not in reached)


def _new_name(folder: Path) -> str:
    """The name depends only on the folder, so that a rerun continues an interrupted import."""
    former = folder.name.rpartition(".git-")[0].replace("--", "-", 1)
    digest = sha256(f"{folder}{folder.stat().st_ino}".encode()).hexdigest()
    return f"{former[:NAME_LENGTH_MAX]}-{digest[:6]}"


def _import(url: str, folder: Path, refs: dict[str, str], name: str, output: Output) -> None:
    """Imports through a temporary repository that has the refs under their original names."""
    with tempfile.TemporaryDirectory(prefix="gitquorum-rescue-") as temporary:
        view = LocalRepository(Path(temporary))
        view.create(LocalRepository(folder).object_format())
        (view.path / "objects/info/alternates").write_text(f"{folder.absolute() / 'objects'}\n")
        view.run(
            "update-ref", "--stdin", given=(f"create {ref} {oid}" for ref, oid in refs.items())
        )
        view.run("symbolic-ref", "HEAD", LocalRepository(folder).run("symbolic-ref", "HEAD"))
        job = Job(
            temporary,
            name,
            update=get(url, f"/repos/{name}").ok,
            missing_files=True,
            allow_unrelated=True,
        )
        report = import_repository(url, job, output)
    for line in (*report.left_out, *report.warnings):
        output.warning(f"{name}: {line}")
    if report.problem:
        raise CommandError(report.problem)
