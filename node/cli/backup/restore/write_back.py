"""Overwrites a cluster's accounts and rights with the saved ones, for ``restore --accounts``."""

from collections import deque
from collections.abc import Mapping

from node.cli.backup.restore import hooks
from node.cli.backup.restore.rights import Rights, write_step
from node.cli.backup.restore.saved_rights import SavedRights
from node.cli.client import renames
from node.cli.client.patches import steps_of
from node.cli.client.records import records
from node.cli.client.rest import get
from node.cli.client.writes import Ask
from node.common.answers.access import WhoAmI
from node.common.answers.records import ShownRecord
from node.common.text.wording import counted, some
from node.records.access.basis import with_bases
from node.records.access.hooks.hooks import PREFIX, patterns_of
from node.records.access.removals import Removal, Review, removed_by_all


def write_back(rights: Rights, review: Review, consent: Ask, *, is_own: bool) -> str:
    """Replaces the cluster's accounts, groups, hooks and repository settings with the saved ones.
    Whatever only the cluster has stays, except for hooks of the saved repositories and the role of
    a cluster admin. The caller keeps its access. ``is_own`` says that the backup is this cluster's.
    Returns a summary. Raises ``Damaged`` and ``CommandError``."""
    url = rights.source.url
    saved = rights.saved
    comparison = rights.comparison
    pending = list(renames.renames_missing_from(saved.present, saved.records))
    # The rest is known only after the renames, and declining must leave everything unchanged.
    if pending:
        steps = [f"rename the {kind} {old} to {new}" for kind, old, new in pending]
        review(map(Removal, [*steps, "overwrite accounts and rights with the saved ones"]))
    for rename in pending:
        deque(renames.steps(url, *rename, consent), maxlen=0)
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
    patch |= dict.fromkeys(_newer_hooks(present, saved))
    # On another cluster, an admin that the backup lacks is the operator's own.
    demoted = [name for name in _newer_admins(present, saved) if is_own and name != account]
    removals = [each.text for each in removed_by_all(present, patch)]
    removals += (f"remove the cluster admin role ({name})" for name in demoted)
    review(Removal(text, not pending) for text in removals)
    patch |= {name: {"admin": None} for name in demoted}
    for step, basis in with_bases(steps_of(patch, present), present):
        write_step(url, step, basis)
    said = [f"{counted(len(patch), 'record')} of accounts, groups, settings and hooks overwritten"]
    if patch:
        said[0] += (
            f": {some(sorted(patch))}; access that was revoked there after "
            f"{rights.backup.at} may work again"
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
        if name not in saved.records
        and name not in patch
        and ("/" not in name or name.startswith(PREFIX))
    )
    if newer:
        said.append(f"not in the backup, and unchanged: {some(newer)}")
    return "; ".join([*said, *saved.keys_left_out])


def _newer_hooks(present: Mapping[str, ShownRecord], saved: SavedRights) -> list[str]:
    """Returns the hooks that the backup lacks, and that cover a saved repository."""
    patterns = {pattern for name in saved.ids for pattern in patterns_of(name)}
    return [
        name
        for name, hook in present.items()
        if name.startswith(PREFIX)
        and name not in saved.records
        and not patterns.isdisjoint(hook["repos"])
    ]


def _newer_admins(present: Mapping[str, ShownRecord], saved: SavedRights) -> list[str]:
    return [
        name
        for name, record in present.items()
        if record.get("admin") and name not in saved.records
    ]
