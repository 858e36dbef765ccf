"""Mail as a hook, which gives it the queue, the cursors and the failover of webhooks.

The hook is derived from a cluster record (``catalog/mail.py``). It is stored nowhere, so no list of
hooks shows it. Like any hook, it gets new cursors when it is made again.
"""

from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.register import Register
from node.records.access.hooks.hook_events import REQUEST_EVENTS
from node.records.access.hooks.hooks import ALL, Hook
from node.records.catalog.mail import mail_since_ms
from node.records.catalog.repositories import Lists

MAIL = "mail"
"""The hook's name. Those of all stored hooks contain a colon."""


class _MailHook(Hook, frozen=True):
    def __post_init__(self) -> None:
        """It has no URL and no creator to check."""


def mail_hook(lists: Lists) -> Hook | None:
    """Returns ``None`` if mail is off."""
    since = mail_since_ms(lists)
    if not since:
        return None
    # No account has this name, so mail has its own share of the slots.
    return _MailHook("", (ALL,), f"{MAIL}:", since, unused_events=REQUEST_EVENTS, pushes=False)


def is_mail(hook_id: str) -> bool:
    return hook_id.startswith(f"{MAIL}@")


def has_pulls(register: Register) -> bool:
    """Only such a repository can cause mail."""
    return f"{PULLS_PREFIX}counter" in register.refs
