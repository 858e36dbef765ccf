"""Finds the approvers of a rule who may only read. Gitea counts their approvals, and here an
approval needs the role ``write``."""

from collections.abc import Iterator

from node.cli.client.records import roles
from node.cli.importing.people.marks import Records
from node.common.text.wording import some


def notes_on_readers(url: str, records: Records, repository: str) -> Iterator[str]:
    """Raises ``CommandError`` and ``NodeSilent``."""
    rules = records[repository].get("protect", {}).values()
    named = {name for rule in rules for name in rule.get("approvers", ())}
    if not named:
        return
    accounts = named.union(*(records[name].get("members", ()) for name in named))
    readers = [
        each["who"]
        for each in roles(url, repository)["access"]
        if each["who"] in accounts and each["may"] == "read"
    ]
    if readers:
        yield (
            f"{repository}: the approvals of {some(readers)} count only after: "
            f"gitquorum repo grant {repository} NAME write"
        )
