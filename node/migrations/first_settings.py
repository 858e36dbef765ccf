"""Completes the ``node.toml`` of a node whose journal is about to be migrated from format 4.

Release c5eb477 had no accounts, so its clients send no token and its settings have no ``access``.
The current default would lock those clients out. A cluster on loopback addresses therefore stays
open. For any other cluster, the operator has to choose.
"""

import os
import stat
from pathlib import Path

from pydantic import ValidationError

from node.common.ports.errors import JournalRefused
from node.common.text.files import read_text, read_toml
from node.config import Config
from node.config.errors import TlsMissing
from node.migrations.first_journal import OLD_FORMAT, stored_format
from node.storage.files import fsync
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME

OPEN = 'access = "open"'
STAYS_OPEN = (
    f"this cluster was made before accounts existed, so node.toml now has {OPEN}: anyone on this "
    "machine can read and write. "
    'To require tokens, set access = "tokens" on every node and restart them all'
)
CHOICES = f"""\
the data is from a release without accounts or TLS, and other machines may reach this node. \
Nothing was changed.
Add these lines at the top of node.toml on every node.
Either keep the cluster open to anyone who can reach it:
    {OPEN}
    open_to_network = true
or require tokens, and then run gitquorum user add NAME --admin:
    access = "tokens"
Either set tls_certificate and tls_key and use https:// in members, or, on a private network:
    plaintext = true
If clients use host names that are not in members or public_url:
    host_names = ["git.example.org"]
For details, see: gitquorum manual run/upgrading#steps-for-older-releases"""


def journal_format(config_path: Path) -> int | None:
    """Returns the format of the node's journal, even if the node's settings are invalid under the
    current rules."""
    data_dir = _setting(config_path, "data_dir")
    return (
        stored_format(config_path.resolve().parent / data_dir / FOLDER_NAME / FILE_NAME)
        if data_dir
        else None
    )


def migrate_settings(config_path: Path) -> bool:
    """Like ``keep_open``, but only if the journal has format 4."""
    return journal_format(config_path) == OLD_FORMAT and keep_open(config_path)


def keep_open(config_path: Path) -> bool:
    """Adds ``access = "open"`` to the config file if the file has no ``access`` setting. Returns
    whether the file changed.

    Raises:
        JournalRefused: the operator has to edit the file.
        ValidationError: another setting is wrong.
    """
    if _setting(config_path, "access"):
        return False
    try:
        local = Config.from_file(config_path).is_local
    except ValidationError as error:
        if not any(
            isinstance(each.get("ctx", {}).get("error"), TlsMissing) for each in error.errors()
        ):
            raise
        local = False
    if not local:
        raise JournalRefused(f"{config_path}: {CHOICES}")
    try:
        _prepend(
            config_path.resolve(), f'{OPEN}  # added by the upgrade; "tokens" requires accounts\n'
        )
    except OSError as error:
        raise JournalRefused(
            f"the data is from a release without accounts, and {config_path} cannot be updated "
            f"({error.strerror}). "
            f"At the top of that file, add {OPEN} to allow clients without a token, "
            'or access = "tokens" to require one'
        ) from error
    return True


def _setting(config_path: Path, name: str) -> str:
    try:
        settings = read_toml(config_path)
    except OSError, ValueError:
        return ""  # ``Config`` reports the error
    environment = {key.lower(): value for key, value in os.environ.items()}
    return str(environment.get(f"gitquorum_{name}", settings.get(name, "")))


def _prepend(path: Path, line: str) -> None:
    """Prepends a line.
    Preserves the file's owner and mode, because the file may contain the broker's password."""
    status = path.stat()
    temporary = path.with_name(f"{path.name}.new")
    try:
        temporary.touch(mode=0o600)
        temporary.write_bytes((line + read_text(path)).encode())
        os.chown(temporary, status.st_uid, status.st_gid)
        temporary.chmod(stat.S_IMODE(status.st_mode))
        fsync(temporary)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    fsync(path.parent)
