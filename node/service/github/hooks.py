"""Webhooks, and the event that tests one."""

from node.config import Config
from node.protocol.model.ids import number_of
from node.records.access.hooks.hooks import Hook
from node.service.github.repositories import user
from node.service.github.values import Json, timestamp


def described(hook_id: str, hook: Hook) -> Json:
    """Describes a hook without its ``config``, which may contain secrets."""
    dates = dict.fromkeys(("created_at", "updated_at"), timestamp(hook.since // 1000))
    return {
        "type": "Repository",
        "id": number_of(hook_id),
        "name": "web",
        "active": hook.active,
        "events": hook.events,
        **dates,
    }


def ping(config: Config, hook_id: str, hook: Hook) -> Json:
    shown = described(hook_id, hook)
    shown["config"] = {
        "content_type": hook.content_type or "form",
        "insecure_ssl": "0",
        "url": hook.target,
    }
    sender = user(config, hook.by)
    return {
        "zen": "This is a test event from gitquorum.",
        "hook_id": shown["id"],
        "hook": shown,
        "sender": sender,
    }
