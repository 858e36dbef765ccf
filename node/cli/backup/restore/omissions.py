"""Lists the items omitted by a restore: it compares the saved access records with the cluster's
records afterwards, and names the relations between repositories, which are never restored."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, cast

from node.cli.backup.folder.backup_set import Backup
from node.cli.backup.restore.hooks import has_ended
from node.cli.client.patches import GIVING
from node.common.answers.records import ShownRecord, ShownRule
from node.protocol.model.ids import RepoId
from node.records.access.hooks.hooks import PREFIX, patterns_of, short_name
from node.records.access.protection.fields import FIELDS
from node.records.catalog.recovery_edits import may_succeed
from node.records.catalog.repositories import Lists

_ENTRIES = {
    "grants": "grant to",
    "members": "member",
    "creators": "creator",
    "tokens": "token",
    "keys": "SSH key",
    "jobs": "CI job",
    "links": "login at",
    "protect": "protection of",
    "autolinks": "autolink",
}
_FLAGS = {
    "public": "public access",
    "internal": "internal visibility",
    "writers_create": "writers' right to create repositories",
    "archived": "archived flag",
    "proposals": "choice of who may propose",
    "about": "description",
    "topics": "topics",
    "quota_bytes": "quota",
    "archive_lfs": "large files in archives",
    "terraform_auto_merge": "Terraform's allow_auto_merge",
    "forbidden_methods": "choice of merge methods",
    "delete_merged_branches": "deletion of merged branches",
    "lost_files": "accepted loss of large files",
    "admin": "cluster admin flag",
    "disabled": "disabled flag",
    "email": "mail address",
    "commit_email": "address for commits",
    "mail_off": "choice to get no mail",
    "muted": "muted pull requests",
    "team": "team",
}
_OF_OWNERS = {
    "grants": "grants",
    "protect": "rules",
    "autolinks": "autolinks",
    "forbidden_methods": _FLAGS["forbidden_methods"],
    "delete_merged_branches": _FLAGS["delete_merged_branches"],
}
_CREDENTIALS = ("tokens", "keys", "jobs")
_GIVING = (*GIVING, "kind", "public", "internal", "writers_create", "admin", "email")


def omissions(
    saved: Mapping[str, ShownRecord],
    present: Mapping[str, ShownRecord],
    repositories: Collection[str],
    *,
    accounts: bool,
) -> Iterator[str]:
    """Yields the unrestored settings and webhooks of ``repositories``.
    ``accounts`` adds accounts, groups and all webhooks."""
    if not accounts:
        for owner in sorted({name.partition("/")[0] for name in repositories}):
            for field, words in _OF_OWNERS.items():
                if saved.get(owner, {}).get(field) and not present.get(owner, {}).get(field):
                    yield f"{owner}: the {words} for all of its repositories"
    patterns = {
        pattern for name in (() if accounts else repositories) for pattern in patterns_of(name)
    }
    for name, record in sorted(saved.items()):
        if name.startswith(PREFIX):
            differs = record != present.get(name) and not has_ended(record)
            if differs and (accounts or not patterns.isdisjoint(record["repos"])):
                noun = "push mirror" if record.get("format") == "mirror" else "webhook"
                hook = f"{noun} {short_name(name)}"
                yield f"{hook}: its saved settings" if name in present else hook
        elif name in repositories:
            yield from _differences(name, record, present.get(name, {}))
        elif accounts and record.get("kind") in ("user", "group"):
            if present.get(name, {}).get("kind") == record["kind"]:
                yield from _differences(name, record, present[name])
            else:
                yield f"{record['kind']} {name}"


def surplus(present: Mapping[str, ShownRecord], saved: Mapping[str, ShownRecord]) -> Iterator[str]:
    """Yields the accounts, hooks and rights that are present, but were not saved like that."""
    giving = {name: _giving(name, record) for name, record in present.items()}
    yield from omissions(giving, saved, {name for name in giving if "/" in name}, accounts=True)
    for name, record in sorted(present.items()):
        saved_rules = saved.get(name, {}).get("protect", {})
        # The rules of an unfinished restore are temporary.
        rules = {} if "unfinished" in record else record.get("protect", {})
        for pattern, rule in rules.items():
            if rule != saved_rules.get(pattern):
                yield f"{name}: protection of {pattern} ({_rule(rule)})"


def losses(before: Mapping[str, ShownRecord], after: Mapping[str, ShownRecord]) -> Iterator[str]:
    """Describes the access that the same records give before a change, but not after it."""
    for name, record in sorted(after.items()):
        if record.get("disabled") and not before[name].get("disabled"):
            yield f"{name}: the use of the account, which the backup has disabled"
    yield from surplus(before, after)


def _giving(name: str, record: ShownRecord) -> ShownRecord:
    if name.startswith(PREFIX):
        return record
    giving = (*_GIVING, "proposals") if record.get("proposals") == "accounts" else _GIVING
    return cast("ShownRecord", {field: each for field, each in record.items() if field in giving})


def relations(
    backup: Backup, lists: Lists, restored: Mapping[RepoId, RepoId], *, trash: bool
) -> Iterator[str]:
    """Yields the parents, outposts and former names of the ``restored`` repositories, which maps
    saved IDs to present names."""
    generated = set()
    for key, name in restored.items():
        creation = backup.repositories[key].creation
        listing = lists.get(key)
        parent = lists.get(creation.parent) if creation else None
        recovered = (
            creation
            and parent
            and parent.state == "abandoned"
            and may_succeed(key, creation.parent)
        )
        if recovered or (listing and listing.follows):
            generated.add(key)  # the cluster chose this ID, so it is no former name
        if creation and creation.parent and not recovered:
            yield f"{name}: the record that it is a fork of {lists.name_of(creation.parent)}"
        if listing:
            yield from (f"{name}: its outpost in {each.region}" for each in listing.outposts)

    for former, entry in lists.entries.items():
        key = lists.id_of(former)
        if key in restored and former != backup.key_of(key) and former not in generated:
            yield f"{restored[key]}: the redirect from {former}"
        if trash and entry.listing and entry.listing.state == "trash":
            yield f"{lists.name_of(former)}: it was in the trash, which is not backed up"


def _differences(name: str, saved: Mapping[str, Any], present: Mapping[str, Any]) -> Iterator[str]:
    for field, words in _FLAGS.items():
        if field in saved and saved[field] != present.get(field):
            yield f"{name}: {words}"
    for field, words in _ENTRIES.items():
        for label, value in saved.get(field, {}).items():
            now = present.get(field, {}).get(label)
            if now == value:
                continue
            if now and field in _CREDENTIALS and now | {"by": ""} == value | {"by": ""}:
                continue  # Only the author differs.
            if field == "protect" and now is not None:
                yield f"{name}: {words} {label} was ({_rule(value)}), is now ({_rule(now)})"
            else:
                yield f"{name}: {words} {label}" + (f" ({value})" if isinstance(value, str) else "")


def _rule(rule: ShownRule) -> str:
    parts = (field.text(rule) for field in FIELDS.values() if field.name in rule)
    return "; ".join(parts) or "the default"
