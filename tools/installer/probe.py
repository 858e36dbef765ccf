"""Tells whether a release can run a node. The release's own Python runs this file's text, as the
node's user.

The release may be older than this file, so the file uses only what such releases have. Its
arguments are the node's configuration, and ``--journal`` to compare the journal's format too. That
copies the journal, so it is meant for a node that cannot report its level.
"""

import json
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType

JOURNAL_READERS = (
    "node.cli.diagnose.journals",
    "node.diagnose.journals",  # release 0.10.0
    "node.command.integrity.journals",  # release 0.9.0
)


def main(path: Path, read_journal: bool) -> None:
    from node.config import Config, plain

    errors = _first_module("node.common.ports.errors", "node.ports.errors")
    try:
        with suppress(ImportError):
            from node.storage.environment import check_environment

            check_environment()
        config = Config.from_file(path)
    except (errors.NodeError, OSError) as error:
        sys.exit(str(error))
    except ValueError as error:
        sys.exit(f"{path}: {plain(error)}")
    too_new = read_journal and _journal_is_too_new(config.data_dir)
    found = {
        "node_id": config.node_id,
        "supported_level": _supported_level(),
        "journal_is_too_new": too_new,
        "needs_conversion": _needs_conversion(config.data_dir),
        "suspect_after_s": config.suspect_after_s,
    }
    json.dump(found, sys.stdout)


def _first_module(*names: str) -> ModuleType:
    """Imports a module that releases have under different names."""
    for name in names[:-1]:
        with suppress(ModuleNotFoundError):
            return import_module(name)
    return import_module(names[-1])


def _supported_level() -> int:
    try:
        from node.protocol.levels import HIGHEST
    except ImportError:
        return 1
    return HIGHEST


def _journal_is_too_new(data: Path) -> bool:
    # A missing or damaged journal is no reason to refuse, because the node recovers from its peers.
    with suppress(Exception):
        from node.storage.journal.levels import FORMATS, format_of

        journals = _first_module(*JOURNAL_READERS)
        with journals.copied(data) as db:
            return format_of(db) > max(FORMATS)
    return False


def _needs_conversion(data: Path) -> str:
    """Returns why this release would convert the cluster, or an empty string."""
    with suppress(Exception):
        from node.migrations.rolling_upgrade import obstacle

        with _first_module(*JOURNAL_READERS).reading(data) as journal:
            return str(journal.read(obstacle))
    return ""


if __name__ == "__main__":
    main(Path(sys.argv[1]), "--journal" in sys.argv[2:])
