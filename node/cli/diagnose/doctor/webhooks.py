"""Checks that all nodes have the same webhook targets and key, because any node may deliver an
event."""

from contextlib import suppress

from node.cli.client.errors import CommandError
from node.cli.client.hooks import listed_hooks
from node.cli.client.rest import NodeSilent
from node.cli.diagnose.doctor.settings import same_targets
from node.cli.diagnose.doctor.statuses import Statuses, ready_url
from node.common.crypto.hook_keys import fingerprint
from node.common.crypto.keys import read_hook_key
from node.common.text.files import decode
from node.config import StoredConfig
from node.service.checks.check import Check, by_answer, grouped
from node.service.checks.webhooks import of_webhooks

_COPY = (
    "find a node that receivers accept (gitquorum hook test NAME --node N), and run: "
    "gitquorum hook rotate --copy-from N"
)


def same_hooks(statuses: Statuses) -> list[Check]:
    if differing_targets := same_targets(statuses, "hook_targets"):
        return differing_targets
    running = by_answer(statuses, "hook_key")
    files = {}
    for node in statuses:
        # The file is on another machine, or the configuration check reports it.
        with suppress(ValueError, OSError):
            config = StoredConfig.from_file(node.config)
            if config.uses_hook_key:
                files[node] = read_hook_key(config.hook_key)
    causes = {mark: cause for key in files.values() for mark, cause in _resaved(key).items()}
    saved = grouped({node: fingerprint(key) for node, key in files.items()})
    for keys in (running, saved):
        if len(keys) > 1:
            differing = "; ".join(
                f"{nodes}: fingerprint {key}{causes.get(key, '')}" for key, nodes in keys.items()
            )
            hint = "" if files else "; a byte order mark is enough to change a key"
            return [Check("hook_key", "problem", differing + hint, _COPY)]
    for key, nodes in saved.items():
        if any(running) and key not in running:
            detail = (
                f"hook.key has changed on {nodes}{causes.get(key, '')}: "
                "a restart would change all signatures"
            )
            return [
                Check(
                    "hook_key",
                    "problem",
                    detail,
                    "restore the file, unless you are replacing the key",
                )
            ]
        if key in causes:
            detail = f"the encoding of hook.key is part of the key on {nodes}{causes[key]}"
            return [
                Check(
                    "hook_key",
                    "note",
                    detail,
                    "keep the file as it is: converting it would change all signatures",
                )
            ]
    return [
        Check("webhooks", "ok", f"the same targets and key on {nodes}")
        for key, nodes in running.items()
        if key
    ]


def hooks_run(statuses: Statuses) -> list[Check]:
    """Reports the hooks that send nothing until a person acts."""
    url = ready_url(statuses, reporting="hook_key")
    with suppress(NodeSilent, CommandError):  # other checks report a node that does not answer
        return of_webhooks(listed_hooks(url) if url else ())
    return []


def _resaved(key: bytes) -> dict[str, str]:
    """Returns the key's fingerprints in other text encodings.
    They reveal whether an editor has re-encoded the key file."""
    text = decode(key, "hook.key", errors="ignore").strip()
    forms = {"utf-8": "with a byte order mark", "utf-16-le": "as UTF-16", "utf-16-be": "as UTF-16"}
    return {
        fingerprint(f"\ufeff{text}{end}".encode(encoding).strip()): f" (saved {how})"
        for encoding, how in forms.items()
        for end in ("", "\n", "\r\n")
    }
