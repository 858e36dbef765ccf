"""Finds the webhooks that send nothing until a person acts, or that a transfer has kept."""

from collections.abc import Iterable

from node.common.answers.hooks import HookShown
from node.common.answers.mirrors import MirrorShown
from node.common.text.wording import some
from node.protocol.model.reasons import Reason, received
from node.service.checks.check import Check


def of_webhooks(hooks: Iterable[HookShown]) -> list[Check]:
    listed = list(hooks)
    failing = [each for each in listed if each["problem"]]
    kept = kept_in_transfers(listed, "webhooks", "hook")
    return _secrets_readable(failing) + _creators_present(failing) + kept


def kept_in_transfers(
    hooks: Iterable[HookShown | MirrorShown], check: str, command: str
) -> list[Check]:
    kept = {each["name"]: names for each in hooks if (names := each.get("transferred"))}
    if not kept:
        return []
    described = some([f"{name} ({' '.join(names)})" for name, names in kept.items()])
    detail = f"these may send a transferred repository's pushes to its former owner: {described}"
    fix = (
        "remove each, and add it again where it is still wanted: "
        f"gitquorum {command} remove {next(iter(kept))}"
    )
    return [Check(check, "note", detail, fix)]


def covered(hook: HookShown | MirrorShown) -> str:
    """Describes a hook's repositories, and the refs to which it is limited."""
    names = [*hook["repos"], *(f"{name} (in the trash)" for name in hook["trashed"])]
    return " ".join(names) + (f", only {' '.join(hook['refs'])}" if hook["refs"] else "")


def _secrets_readable(hooks: list[HookShown]) -> list[Check]:
    """Reports hooks with a user-supplied secret that cannot be decrypted, e.g. after a restore
    without the old ``hook.key``."""
    unreadable = [
        each
        for each in hooks
        if received(each["code"], each["problem"]) is Reason.SECRET_UNREADABLE
    ]
    names = [f"{each['name']} ({covered(each)})" for each in unreadable]
    if names:
        fix = (
            "put the old hook.key on every node, or set each secret again through GitHub's API "
            "(see: gitquorum manual reference/webhooks)"
        )
        return [
            Check(
                "webhooks", "problem", f"hook.key cannot decrypt the secrets of {some(names)}", fix
            )
        ]
    return []


def _is_personal(hook: HookShown) -> bool:
    """Whether the hook has only its creator's own repositories, so that nobody else misses it."""
    return hook["owned"] and hook["repos"] == [f"{hook['by']}/*"]


def _creators_present(hooks: list[HookShown]) -> list[Check]:
    names = [each["name"] for each in hooks if each["stopped"] and not _is_personal(each)]
    if not names:
        return []
    fix = f"for each, run one of: gitquorum hook adopt {names[0]}; gitquorum hook remove {names[0]}"
    return [
        Check(
            "webhooks",
            "note",
            f"these hooks have stopped, because their creators lost access: {some(names)}",
            fix,
        )
    ]
