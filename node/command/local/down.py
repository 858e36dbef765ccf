"""Stops the local cluster: nodes first (they finish their work), then the broker if this cluster
started it, and the link.

``--purge`` also removes the cluster's repositories, keys and broker data. Only names that this
package creates are removed, never the whole folder: ``--directory`` may name a folder with other
files in it.
"""

import os
import shutil
from collections.abc import Callable
from typing import Annotated, Any

import typer

from node.access.records import ACCESS_REPOSITORY
from node.client.errors import CommandError, Exit
from node.command.local import link
from node.command.options import Confirm
from node.command.output import Output
from node.command.previews import DryRun, show_dry_run
from node.common.text.wording import counted
from node.deploy.local import brokers, processes
from node.deploy.local.home import IGNORED, Cluster, Home
from node.deploy.machine_node import BesideService
from node.deploy.observability import programs
from node.deploy.setup import service
from node.storage import gitignore
from node.storage.reset import former_data
from node.storage.volumes import remove_node_folder

STOP_TIMEOUT_S = 30.0
NAMES_MAX = 10


def command(
    home: Home,
    output: Output,
    confirm: Confirm,
    purge: Annotated[
        bool, typer.Option("--purge", help="Also delete repositories, keys and configuration.")
    ] = False,
    dry_run: DryRun = False,
) -> None:
    """Stop all nodes and the cluster's own broker."""
    if dry_run and not purge:
        raise CommandError("--dry-run needs --purge; without it, down deletes nothing", Exit.USAGE)
    if dry_run:
        statement = _purge_statement(home) or f"There is no cluster in {home.folder}."
        show_dry_run(
            {"folder": str(home.folder), "repositories": _stored_names(home)}, [statement], output
        )
        return
    if purge:
        confirm_purge(home, output, confirm)
    output.result(down(home, output, purge=purge))


def down(home: Home, output: Output, *, purge: bool = False) -> dict[str, Any]:
    """Ends every process of the cluster, and returns how each one ended.
    Without a cluster there is nothing to do."""
    if not home.exists and not home.config.is_file():
        if isinstance(home, BesideService) and service.may_be_running():
            raise home.not_local(Exit.USAGE)
        output.progress(f"no cluster in {home.folder}: nothing to stop")
        if purge and (home.node_folders or (home.folder / "lock").exists()):
            with home.locked():
                _remove(home)
        return {"nodes": {}, "broker": "none", "purged": purge}
    with home.locked():
        cluster = home.load()
        how = _stop(home, cluster, output)
        if link.files_of(home).config.is_file():
            how["link"] = link.stop(home)
            output.progress(f"link: {how['link']}")
        if purge:
            _remove(home)
            output.progress(f"removed the cluster's data in {home.folder}")
    return {**how, "purged": purge}


def confirm_purge(home: Home, output: Output, confirm: Callable[[str], None]) -> None:
    """States what a purge deletes, even where nobody is asked."""
    statement = _purge_statement(home)
    if statement:
        output.progress(statement)
        confirm("Delete it?")


def _stored_names(home: Home) -> list[str]:
    found = {
        f"{path.parent.name}/{path.stem}"
        for folder in home.node_folders
        for path in folder.glob("data/[!.]*/*.git")
    }
    return sorted(found - {str(ACCESS_REPOSITORY)})


def _purge_statement(home: Home) -> str:
    """Lists the data that a purge deletes. Returns an empty string if there is no data."""
    folders = home.node_folders
    if not folders:
        return ""
    aside = any(
        former_data(folder / "data") or any(folder.glob("data/.rescued/*.git-*"))
        for folder in folders
    )
    names = _stored_names(home)
    more = ", …" if len(names) > NAMES_MAX else ""
    listed = f" ({', '.join(names[:NAMES_MAX])}{more})" if names else ""
    also = "the repositories in .former and .rescued, " if aside else ""
    return (
        f"This permanently deletes the cluster in {home.folder}: "
        f"{counted(len(names), 'repository', 'repositories')}{listed}, "
        f"{also}the large files on its disks, "
        f"all accounts, and the keys and configuration of {counted(len(folders), 'node')}."
    )


def _stop(home: Home, cluster: Cluster, output: Output) -> dict[str, Any]:
    with output.waiting(f"stopping {counted(len(cluster.nodes), 'node')} …"):
        nodes = processes.stop(cluster.nodes, STOP_TIMEOUT_S)
    for name, how in nodes.items():
        output.progress(f"{name}: {how}")
    brokers.stop_unrecorded(home, cluster)
    broker = brokers.broker_of(home, cluster)
    if not broker.ours:
        return {"nodes": nodes, "broker": "not ours" if cluster.broker.kind == "url" else "none"}
    was_running = broker.running()
    with output.waiting("stopping the broker …"):
        # Call stop() even if the broker is down, to clean up leftover helper processes or a stopped
        # container.
        broker.stop()
    output.progress(f"broker: {'stopped' if was_running else 'was not running'}")
    return {"nodes": nodes, "broker": "stopped" if was_running else "was not running"}


def _remove(home: Home) -> None:
    home.mark_unfinished()
    old_link = home.folder / "link.removed"
    place = link.files_of(home)
    if place.config.is_file():  # rename first, as a partly deleted folder is unrecognizable
        shutil.rmtree(old_link, ignore_errors=True)
        place.folder.rename(old_link)
    for folder in home.node_folders:
        if not folder.is_symlink():
            remove_node_folder(folder)
    links = [folder for folder in home.node_folders if folder.is_symlink()]  # rmtree refuses them
    for folder in [old_link, *links, home.broker_folder]:
        if folder.is_dir():
            shutil.rmtree(folder)
    for name in (
        "cluster.json",
        "passwords.json",
        "git-credentials",
        "drill.lock",
        *programs.NAMES,
        home.unfinished.name,
    ):
        (home.folder / f"{name}.new").unlink(missing_ok=True)
        (home.folder / name).unlink(missing_ok=True)
    if set(os.listdir(home.folder)) == {"lock", gitignore.NAME}:
        gitignore.remove_if_only(home.folder, *IGNORED)
    (home.folder / "lock").unlink(missing_ok=True)
    if not any(home.folder.iterdir()):
        home.folder.rmdir()
