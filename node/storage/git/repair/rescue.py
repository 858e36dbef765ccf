"""Moves or copies a repository into ``.rescued``, where it is out of service and kept for an
operator. Blocking."""

import os
import secrets
import shutil
import time
from collections.abc import Collection
from pathlib import Path

from node.common.platform.operator_files import RESCUED
from node.protocol.model.ids import RefName
from node.protocol.model.register import Register
from node.storage.errors import refusal
from node.storage.files import fsync
from node.storage.git.locations import QUARANTINE
from node.storage.git.refs import RefFiles, Touched
from node.storage.git.repositories import Repositories


def rescue(repositories: Repositories, register: Register, label: str) -> str:
    """Takes the repository out of service, with its refs renamed to ``refs/rescued/{label}/…``.
    Returns its new path."""
    with repositories.writes.writing(register.name):
        found = repositories.locations.find(register.name) if register.name else None
        if found is None:
            return ""
        target = _target(repositories, found, label)
        target.parent.mkdir(exist_ok=True)
        refs = {
            RefName(f"refs/rescued/{label}/{ref.removeprefix('refs/')}"): ref_
            for ref, ref_ in register.refs.items()
        }
        touched = Touched()
        RefFiles(found, touched).replace(refs)
        _put_aside(found, target)
        repositories.trash(register.name)  # the folder is gone; this clears its cached state
        return str(target)


def keep_aside(repositories: Repositories, name: str) -> str:
    """Moves a repository into ``.rescued`` and returns the new path.
    Leaves the refs alone, as the true refs are unknown."""
    with repositories.writes.writing(name):
        found = repositories.locations.need(name)
        target = _target(repositories, found, str(time.time_ns() // 1_000_000))
        target.parent.mkdir(exist_ok=True)
        _put_aside(found, target)
        repositories.trash(name)  # the folder is gone; this clears its cached state
        return str(target)


def keep_copy(
    repositories: Repositories, name: str, pack_names: Collection[str], label: str
) -> str:
    """Saves a hard-linked copy of the repository in ``.rescued``, and returns the copy's path.
    Returns an empty string instead if all packs are in ``pack_names``, or if a copy with this label
    exists."""
    with repositories.writes.lock(name):
        found = repositories.locations.need(name)
        target = _target(repositories, found, label)
        if target.exists() or all(
            pack.stem in pack_names for pack in found.glob("objects/pack/pack-*.pack")
        ):
            return ""
        target.parent.mkdir(exist_ok=True)
        made = repositories.locations.data_dir / QUARANTINE / f".copy-{secrets.token_hex(8)}"
        shutil.copytree(found, made, symlinks=True, copy_function=_link)
        _put_aside(made, target)
        return str(target)


def _target(repositories: Repositories, folder: Path, label: str) -> Path:
    name = f"{folder.parent.name}--{folder.name}-{label}"
    return repositories.locations.data_dir / RESCUED / name


def _link(source: str, target: str) -> None:
    """Hard-links a file. Converts any ``OSError`` itself, because ``copytree`` would discard the
    errno and the file name."""
    try:
        os.link(source, target)
    except OSError as error:
        raise refusal(error) from error


def _put_aside(folder: Path, target: Path) -> None:
    """Syncs the folder, then moves it.
    The sync is needed because the journal will not replay changes into a moved folder."""
    for here, _, files in os.walk(folder, topdown=False):
        for name in files:
            path = Path(here, name)
            if not path.is_symlink():
                fsync(path)
        fsync(Path(here))
    folder.rename(target)
    for path in (target.parent, target.parent.parent, folder.parent):
        fsync(path)
