"""The cluster record that says since when mail is on.

The settings say whether a node can send mail, but not since when. Without the record, turning mail
on would send the past. It is removed once no node has the settings, so the same holds after a
pause. A backup leaves it out.
"""

from node.records.catalog.repositories import Lists

MAIL_SINCE = "mail-since"


def mail_since_ms(lists: Lists) -> int:
    """Returns 0 if mail is off."""
    return int(lists.cluster.get(MAIL_SINCE, 0))


def turned_on(lists: Lists, since_ms: int) -> dict[str, bytes | None]:
    return {} if mail_since_ms(lists) else {MAIL_SINCE: b"%d" % since_ms}


def turned_off(lists: Lists, since_ms: int) -> dict[str, bytes | None]:
    """Changes nothing if mail has been turned on again since the caller looked."""
    return {MAIL_SINCE: None} if mail_since_ms(lists) == since_ms else {}
