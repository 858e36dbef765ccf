"""The rescued repositories of a node, and the mark that a command leaves in those that are saved.
Blocking."""

from pathlib import Path

RESCUED = ".rescued"
"""The folder for replicas that diverged from the cluster's history.
They are out of service, and kept for an operator."""
SAVED = "gitquorum-saved"
"""A file that marks a rescued repository whose pushes are all in the cluster."""


def unsaved(data_dir: Path) -> list[Path]:
    """Returns the rescued repositories that may have the only copy of a push.
    Internal repositories have no pushes."""
    try:
        found = (
            each
            for each in (data_dir / RESCUED).glob("*.git-*")
            if not each.name.startswith("gitquorum--")
        )
        return sorted(each for each in found if not (each / SAVED).exists())
    except OSError:  # the node reports a failed disk elsewhere
        return []
