"""Lists the items omitted by a restore, by comparing the saved access records with the cluster's records afterwards."""

from collections.abc import Collection, Iterator, Mapping

from node.access.hooks import PREFIX, patterns_of
from node.command.access.records import Record

_ENTRIES = {
    "grants": "grant to",
    "members": "member",
    "tokens": "token",
    "keys": "SSH key",
    "jobs": "CI job",
    "links": "login at",
    "protect": "protection of",
}
_FLAGS = {
    "public": "public access",
    "archived": "archived flag",
    "about": "description",
    "topics": "topics",
    "quota_bytes": "quota",
    "archive_lfs": "large files in archives",
    "lost_files": "accepted loss of large files",
}


def omissions(
    saved: Mapping[str, Record], present: Mapping[str, Record], repositories: Collection[str], *, accounts: bool
) -> Iterator[str]:
    """Yields the unrestored settings and webhooks of ``repositories``. ``accounts`` adds accounts, groups and all webhooks."""
    patterns = {pattern for name in repositories for pattern in patterns_of(name)}
    for name, record in sorted(saved.items()):
        if name.startswith(PREFIX):
            if name not in present and (accounts or not patterns.isdisjoint(record["repos"])):
                yield f"webhook {name.removeprefix(PREFIX)}"
        elif name in repositories:
            yield from _differences(name, record, present.get(name, {}))
        elif accounts and record.get("kind") in ("user", "group"):
            exists = present.get(name, {}).get("kind") == record["kind"]
            yield from _differences(name, record, present[name]) if exists else [f"{record['kind']} {name}"]


def _differences(name: str, saved: Record, present: Record) -> Iterator[str]:
    for field, words in _FLAGS.items():
        if field in saved and saved[field] != present.get(field):
            yield f"{name}: {words}"
    for field, words in _ENTRIES.items():
        for label, value in saved.get(field, {}).items():
            now = present.get(field, {}).get(label)
            if now == value or (now and field in ("keys", "jobs") and now | {"by": ""} == value | {"by": ""}):
                continue
            if field == "protect" and now is not None:
                yield f"{name}: {words} {label} was ({_rule(value)}), is now ({_rule(now)})"
            else:
                yield f"{name}: {words} {label}" + (f" ({value})" if isinstance(value, str) else "")


def _rule(rule: Record) -> str:
    return "; ".join(f"{action}: {', '.join(names) or 'nobody'}" for action, names in rule.items()) or "the default"
