"""Overwrites a cluster's accounts and rights with the saved ones, for ``restore --accounts``."""

from collections import deque

from node.access.basis import with_bases
from node.access.hooks.hooks import PREFIX
from node.access.removals import Removal, Review, removed_by_all
from node.answers.access import WhoAmI
from node.backup.folder.backup_set import Backup
from node.backup.restore import hooks
from node.backup.restore.comparison import Comparison
from node.backup.restore.rights import write_step
from node.backup.restore.saved_rights import SavedRights
from node.client import renames
from node.client.patches import steps_of
from node.client.records import records
from node.client.rest import get
from node.common.text.wording import counted, some


def write_back(
    url: str, backup: Backup, saved: SavedRights, comparison: Comparison, review: Review
) -> str:
    """Replaces the cluster's accounts, groups, hooks and repository settings with the saved ones.
    Accounts, groups and hooks that only the cluster has stay, and so does the caller's access.
    Returns a summary. Raises ``Damaged`` and ``CommandError``."""
    pending = list(renames.renames_missing_from(saved.present, saved.records))
    # The rest is known only after the renames, and declining must leave everything unchanged.
    if pending:
        steps = [f"rename the {kind} {old} to {new}" for kind, old, new in pending]
        review(map(Removal, [*steps, "overwrite accounts and rights with the saved ones"]))
    for rename in pending:
        deque(renames.steps(url, *rename), maxlen=0)
    caller = get(url, "/whoami").body_as(WhoAmI)
    present = records(url)
    renamed = dict(comparison.renamed())
    patch = {
        name: wish
        for name, wish in comparison.lost(present).items()
        if not name.startswith(PREFIX)
        or hooks.fits(
            saved.wanted[name], present.get(name, {}), comparison.is_same_repository, renamed
        )
    }

    account = caller.get("account")
    if account in patch:
        own = patch.pop(account) or {}
        label = caller["name"].rpartition("/")[2]
        tokens = (
            (own["tokens"] or dict.fromkeys(present[account]["tokens"])) if "tokens" in own else {}
        )
        patch[account] = {
            field: value
            for field, value in own.items()
            if field not in ("kind", "admin", "disabled")
        }
        patch[account]["tokens"] = {each: token for each, token in tokens.items() if each != label}
    review(Removal(each.text, not pending) for each in removed_by_all(present, patch))
    for step, basis in with_bases(steps_of(patch, present), present):
        write_step(url, step, basis)
    said = [f"{counted(len(patch), 'record')} of accounts, groups, settings and hooks overwritten"]
    if patch:
        said[0] += (
            f": {some(sorted(patch))}; access that was revoked there after "
            f"{backup.at} may work again"
        )
    if account in patch:
        said.append(
            f"{account} keeps its admin flag and the token in use, "
            "and is neither disabled nor removed"
        )
    living = (name for name, record in present.items() if record.get("kind") != "removed")
    newer = sorted(
        name
        for name in living
        if name not in saved.records and ("/" not in name or name.startswith(PREFIX))
    )
    if newer:
        said.append(f"not in the backup, and unchanged: {some(newer)}")
    return "; ".join([*said, *saved.keys_left_out])
