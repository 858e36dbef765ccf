"""Stops the local cluster: nodes first (they finish their work), then the broker if this cluster
started it, and the link.

``--purge`` also removes the cluster's repositories, keys and broker data. Only names that this
package creates are removed, never the whole folder: ``--directory`` may name a folder with other
files in it.
"""

import os
import shutil
from typing import Any

from node.cli.client.errors import Exit
from node.cli.client.progress import Reporter
from node.cli.deploy.local import brokers, link, processes
from node.cli.deploy.local.home import IGNORED, Cluster, Home
from node.cli.deploy.machine_node import BesideService
from node.cli.deploy.observability import programs
from node.cli.deploy.setup import service
from node.common.text.wording import counted
from node.storage import gitignore
from node.storage.volumes import remove_node_folder

STOP_TIMEOUT_S = 30.0


def down(home: Home, reporter: Reporter, *, purge: bool = False) -> dict[str, Any]:
    """Ends every process of the cluster, and returns how each one ended.
    Without a cluster there is nothing to do."""
    if not home.exists and not home.config.is_file():
        if isinstance(home, BesideService) and service.may_be_running():
            raise home.not_local(Exit.USAGE)
        reporter.progress(f"no cluster in {home.folder}: nothing to stop")
        if purge and (home.node_folders or (home.folder / "lock").exists()):
            with home.locked():
                _remove(home)
        return {"nodes": {}, "broker": "none", "purged": purge}
    with home.locked():
        cluster = home.load()
        how = _stop(home, cluster, reporter)
        if link.files_of(home).config.is_file():
            how["link"] = link.stop(home)
            reporter.progress(f"link: {how['link']}")
        if purge:
            _remove(home)
            reporter.progress(f"removed the cluster's data in {home.folder}")
    return {**how, "purged": purge}


def _stop(home: Home, cluster: Cluster, reporter: Reporter) -> dict[str, Any]:
    with reporter.waiting(f"stopping {counted(len(cluster.nodes), 'node')} …"):
        nodes = processes.stop(cluster.nodes, STOP_TIMEOUT_S)
    for name, how in nodes.items():
        reporter.progress(f"{name}: {how}")
    brokers.stop_unrecorded(home, cluster)
    broker = brokers.broker_of(home, cluster)
    if not broker.ours:
        return {"nodes": nodes, "broker": "not ours" if cluster.broker.kind == "url" else "none"}
    was_running = broker.running()
    with reporter.waiting("stopping the broker …"):
        # Call stop() even if the broker is down, to clean up leftover helper processes or a stopped
        # container.
        broker.stop()
    reporter.progress(f"broker: {'stopped' if was_running else 'was not running'}")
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
