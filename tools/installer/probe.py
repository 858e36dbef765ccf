"""Tells whether a release can run a node. The release's own Python runs this file's text, as the
node's user.

The release may be older than this file, so the file uses only what such releases have. Its
arguments are the node's configuration, and ``--journal`` to compare the journal's format too. That
copies the journal, so it is meant for a node that cannot report its level.
"""

import json
import sys
from contextlib import suppress
from pathlib import Path


def main(path: Path, read_journal: bool) -> None:
    from node.config import Config, plain
    from node.ports.errors import NodeError

    try:
        with suppress(ImportError):
            from node.storage.environment import check_environment

            check_environment()
        config = Config.from_file(path)
    except (NodeError, OSError) as error:
        sys.exit(str(error))
    except ValueError as error:
        sys.exit(f"{path}: {plain(error)}")
    too_new = read_journal and _journal_is_too_new(config.data_dir)
    found = {
        "node_id": config.node_id,
        "supported_level": _supported_level(),
        "journal_is_too_new": too_new,
        "suspect_after_s": config.suspect_after_s,
    }
    json.dump(found, sys.stdout)


def _supported_level() -> int:
    try:
        from node.protocol.levels import HIGHEST
    except ImportError:
        return 1
    return HIGHEST


def _journal_is_too_new(data: Path) -> bool:
    # A missing or damaged journal is no reason to refuse, because the node recovers from its peers.
    with suppress(Exception):
        from node.diagnose.journals import copied
        from node.storage.journal.levels import FORMATS, format_of

        with copied(data) as db:
            return format_of(db) > max(FORMATS)
    return False


if __name__ == "__main__":
    main(Path(sys.argv[1]), "--journal" in sys.argv[2:])
