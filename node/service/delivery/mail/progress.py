"""Says which mails have been sent while others still wait, and so hold the cursor back. No I/O.

Without that, a restart or a failover would repeat everybody's mail since one full mailbox began to
refuse its own. The progress travels with the cursor, in the form that mirrors use: each queue that
is not in ``left`` is done up to ``version``.
"""

from node.protocol.messages import HookCursor, MirrorProgress
from node.records.access.state import AccessState
from node.service.delivery.mail.news import WaitingMail
from node.service.delivery.outbox import Outbox

LEFT_MAX = 1000
"""With more waiting queues, the progress stays as it is."""


def progress_of(outbox: Outbox, cursor: HookCursor) -> MirrorProgress | None:
    if outbox.requests is None or len(outbox.events) > LEFT_MAX:
        return None
    left: dict[str, int] = {queue: entry.rank - 1 for queue, entry in outbox.events.items()}
    number = cursor.progress.number + 1 if cursor.progress else 0
    return MirrorProgress(outbox.requests.end, number, left)


def done_up_to(cursor: HookCursor) -> int:
    """Returns a version up to which no mail waits, or 0 if the cursor does not know one."""
    if not cursor.progress:
        return cursor.taken
    return max(cursor.taken, min([cursor.progress.version, *cursor.progress.left.values()]))


def is_done(access: AccessState, cursor: HookCursor, mail: WaitingMail) -> bool:
    """The account may have had another name when the progress was reported."""
    if mail.version <= cursor.taken:
        return True
    progress = cursor.progress
    if not progress:
        return False
    names = {mail.account, *access.all_names(mail.account)}
    queues = (mail._replace(account=name).queue for name in names)
    return all(mail.version <= progress.left.get(each, progress.version) for each in queues)
