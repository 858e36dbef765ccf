"""Makes ``git archive`` produce the same bytes on every node, because build tools pin checksums.

``process.py`` already fixes the time zone and the locale, and hides the machine's configuration and
attributes. ``docs/use/web-ui.md`` lists what can still change an archive.
"""

import secrets
import shlex
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.outpost_refs import is_receipt
from node.protocol.model.register import Register
from node.storage.git import layout
from node.storage.git.process import Git, version_of
from node.storage.git.read import gzip_filter
from node.storage.git.receive.index_pack import remove
from node.storage.git.refs import RefFiles, Touched

BUILT_IN_GZIP_SINCE = (2, 38)

_SETTINGS = {
    # By default, the length grows with the number of objects on disk, including those of obsolete
    # packs.
    "core.abbrev": "7",
    # Git streams larger files, which changes their zip headers and skips the conversion of line
    # endings.
    "core.bigFileThreshold": "16m",
    "tar.umask": "002",
    # The placeholders for signatures would otherwise depend on whether GnuPG is installed.
    "gpg.openpgp.program": "false",
    "gpg.x509.program": "false",
}
"""Changing any of these values changes published checksums."""


def archive_settings(git: Git) -> dict[str, str]:
    version = version_of(f"git version {git.version}")
    if version and version >= BUILT_IN_GZIP_SINCE:
        return _SETTINGS
    command = shlex.join([sys.executable, "-I", "-S", gzip_filter.__file__])
    return _SETTINGS | {"tar.tgz.command": command, "tar.tar.gz.command": command}


@asynccontextmanager
async def without_hidden_refs(git: Git, register: Register | None) -> AsyncIterator[Path | None]:
    """Yields a temporary git directory with only the visible refs, or ``None`` if the repository's
    own will do.

    ``$Format:%d$`` lists every ref that points to the commit, and git has no setting that omits
    some. Only an outpost has hidden refs that point to its users' commits.
    """
    if register is None or not await git.threads.run(_tracks_home, register):
        yield None
        return
    folder = git.quarantine / f".archive-{secrets.token_hex(8)}"
    try:
        await git.threads.finish(_write_visible_refs, folder, register)
        yield folder
    finally:
        await git.threads.finish(remove, folder)


def _tracks_home(register: Register) -> bool:
    hidden = (ref for ref in register.refs.resident if ref.startswith(HIDDEN_PREFIX))
    return any(not is_metadata(ref) and not is_receipt(ref) for ref in hidden)


def _write_visible_refs(folder: Path, register: Register) -> None:
    visible = {
        ref: value for ref, value in register.refs.items() if not ref.startswith(HIDDEN_PREFIX)
    }
    folder.mkdir()
    layout.complete(folder, register.object_format)
    files = RefFiles(folder, Touched())
    files.replace(visible)
    files.point_head(register.head)
