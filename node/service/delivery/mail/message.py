"""Writes a mail in the Internet's format. Users' text stays text in every header."""

import hashlib
from dataclasses import dataclass
from datetime import UTC, datetime
from email import policy
from email.headerregistry import Address
from email.message import EmailMessage

SUBJECT_LENGTH_MAX = 250

_POLICY = policy.SMTP.clone(cte_type="7bit", refold_source="none")


@dataclass(frozen=True, slots=True, kw_only=True)
class Mail:
    """One mail to one person."""

    to: str
    subject: str
    text: str
    html: str = ""
    key: str = ""
    """Mails with the same key have the same ``Message-ID``. It is not revealed."""
    thread: str = ""
    """Mails with the same value form a thread. It is not revealed."""
    by: str = ""
    """The account that has caused the mail. It is shown as the sender's name."""
    at_ms: int = 0
    """The time of the cause, or 0 for the present."""
    unsubscribe_url: str = ""
    """A ``POST`` to it must stop such mail (RFC 8058)."""


def written(mail: Mail, sender: Address) -> EmailMessage:
    """``mail`` must have a key and a time. Raises ``ValueError`` for an invalid address."""
    message = EmailMessage(_POLICY)
    name = sender.display_name
    if mail.by:
        name = f"{mail.by} ({name})" if name else mail.by
    message["From"] = Address(_in_header(name), sender.username, sender.domain)
    message["To"] = Address(addr_spec=mail.to)
    message["Subject"] = _in_header(mail.subject)[:SUBJECT_LENGTH_MAX]
    message["Date"] = datetime.fromtimestamp(mail.at_ms // 1000, UTC)
    message["Auto-Submitted"] = "auto-generated"
    message["X-Auto-Response-Suppress"] = "All"
    # These are set raw, because a long value would be folded into words that no client decodes.
    message.set_raw("Message-ID", _identifier(mail.key, sender))
    if mail.thread:
        message.set_raw("In-Reply-To", _identifier(mail.thread, sender))
        message.set_raw("References", _identifier(mail.thread, sender))
    if mail.unsubscribe_url:
        message.set_raw("List-Unsubscribe", f"<{mail.unsubscribe_url}>")
        message.set_raw("List-Unsubscribe-Post", "List-Unsubscribe=One-Click")

    message.set_content(mail.text, cte="quoted-printable")
    if mail.html:
        message.add_alternative(mail.html, subtype="html", cte="quoted-printable")
    return message


def _identifier(key: str, sender: Address) -> str:
    return f"<{hashlib.sha256(key.encode()).hexdigest()[:32]}@{sender.domain}>"


def one_line(text: str) -> str:
    """Removes line breaks and invisible characters."""
    visible = "".join(each if each.isprintable() else " " for each in text)
    return " ".join(visible.split())


def _in_header(text: str) -> str:
    """``email`` would decode ``=?…?=`` in a value, and so bring line breaks back."""
    return one_line(text).replace("=?", "= ?")
