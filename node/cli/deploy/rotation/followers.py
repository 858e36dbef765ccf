"""Lists the hooks and clients that need the new key after a rotation, with instructions for
updating them."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Literal

from node.cli.client.errors import CommandError
from node.cli.client.hooks import listed_hooks
from node.cli.client.records import records
from node.cli.client.rest import NodeSilent, first_alive
from node.cli.deploy.rotation.holders import Survey
from node.common.answers.hooks import HookShown
from node.common.crypto.shared_keys import Kind, SharedKey
from node.records.access.hooks.hooks import ALL, Hook, hook_name
from node.service.delivery.backlog import id_of
from node.service.delivery.signatures import secret_of

NAMES_MAX = 50
"""The text output shows at most this many clients. The JSON output lists all of them."""

LOCKED_OUT: dict[Kind, str] = {
    "ca": "Every client refuses to connect until it has the new ca.pem.",
    "hook": "Every receiver refuses events until it has its new secret.",
    "ssh": "Every client warns that it has changed.",
}

_LOGIN = "for gitquorum login --ca-file, or git's http.sslCAInfo"
_DURING: dict[Kind, str] = {
    "ca": f"give every client {{file}}, which now has both CAs, {_LOGIN}",
    "hook": (
        "give each receiver its new secret; one with the github format must switch at --finish, "
        "not earlier"
    ),
    "ssh": "OpenSSH stores the new keys within about 30 days if it knows the cluster by one name\n"
    "all other clients need the lines of: gitquorum ssh known-hosts",
}
_AFTER: dict[Kind, str] = {
    "ca": (
        "a client trusts the old CA until its copy is replaced: give every client {file}, "
        f"{_LOGIN}"
    ),
    "hook": (
        "each receiver needs its new secret now, and must stop accepting the old one; "
        "refused events are sent again"
    ),
    "ssh": (
        "a client that has not stored the new keys needs: ssh-keygen -R HOST, and the lines of: "
        "gitquorum ssh known-hosts\n"
        "clients other than OpenSSH trust the old keys until their lines are deleted"
    ),
}
_EXEC = {"compose": "docker compose exec node-1", "helm": "kubectl exec POD --"}


def describe(
    kind: Kind, keys: Sequence[SharedKey], survey: Survey, files: Sequence[Path]
) -> tuple[dict[str, Any], list[str]]:
    """Describes the affected hooks or clients, as JSON fields and as text.
    Their list is ``None`` if no node can supply it."""
    name = "hooks" if kind == "hook" else "clients"
    rotating = len(keys) > 1
    lines = [
        (_DURING if rotating else _AFTER)[kind].format(
            file=files[0] if files else "a node's ca.pem"
        )
    ]
    try:
        if not survey.urls:
            raise CommandError("the nodes run in containers")
        url = first_alive(survey.urls, local=False)
        if kind == "hook":
            hooks = _hooks(url, keys[-1].secret)
            return {name: hooks}, [
                *lines,
                *(list(map(_hook_line, hooks)) or ["there are no hooks with a derived secret"]),
            ]
        clients = _clients(url, "keys" if kind == "ssh" else "tokens")
    except (CommandError, NodeSilent) as error:
        source = "POD" if survey.layout == "helm" else survey.holders[0].name
        # The suggested command is safe to run, because it leaves the keys unchanged.
        command = f"gitquorum {kind} rotate" + ("" if rotating else f" --copy-from {source}")
        later = f"{_EXEC[survey.layout]} {command}" if survey.layout in _EXEC else command
        return {name: None}, [*lines, f"the {name} are not listed ({error}); to list them: {later}"]
    more = (
        f", and {len(clients) - NAMES_MAX:,} more (see --json)" if len(clients) > NAMES_MAX else ""
    )
    known = "SSH keys" if kind == "ssh" else "tokens, besides any anonymous readers"
    return {name: clients}, [
        *lines,
        f"the clients with {known}: {', '.join(clients[:NAMES_MAX]) or 'none'}{more}",
    ]


def _clients(url: str, field: Literal["keys", "tokens"]) -> list[str]:
    return sorted(
        f"{holder}/{name}"
        for holder, record in records(url).items()
        for name in record.get(field, ())
    )


def _hooks(url: str, key: bytes) -> list[dict[str, str]]:
    """Derives hook secrets locally, so that no node has to send them.
    Skips Slack hooks and hooks with a custom secret."""
    return [
        {
            "name": each["name"],
            "target": each["target"],
            "format": each["format"],
            "by": each["by"],
            "secret": _secret(each, key),
        }
        for each in listed_hooks(url)
        if each["format"] != "slack" and not each["chosen_secret"]
    ]


def _secret(shown: HookShown, key: bytes) -> str:
    since_ms = round(datetime.fromisoformat(shown["since"]).timestamp() * 1000)
    return secret_of(
        key, id_of(hook_name(shown["name"]), Hook(shown["target"], (ALL,), shown["by"], since_ms))
    )


def _hook_line(hook: Mapping[str, str]) -> str:
    return "  {name} ({format} format, by {by}, to {target}): {secret}".format_map(hook)
