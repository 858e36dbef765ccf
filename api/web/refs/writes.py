"""Pushes the one update of a form, at most once however often the form is sent."""

from collections.abc import Awaitable, Callable

from api.web.forms import check
from api.web.pulls.forms import PullForm
from node.common.ports.errors import EditRefused
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.change import RefUpdate
from node.service.write.ref_updates import update_refs
from node.service.write.unused_key import UnusedKey, with_current_search


async def push_once(form: PullForm, decide: Callable[[], Awaitable[RefUpdate]]) -> None:
    """``decide`` runs only if this form has not been written yet. Raises unless it is now."""
    req = form.req
    caller = form.next_caller()
    key = f"ref {req.register.deleted_at_version} {caller.key}"

    async def written_before() -> Outcome | None:
        await req.read_again()
        return await req.service.writes.pushed_with(req.name, key, req.register.position.version)

    async def search_and_write() -> Outcome:
        if earlier := await written_before():
            return earlier
        unused = UnusedKey(key, req.register.position.version)
        try:
            updates = [await decide()]
            txn = caller.take_txn()
            return await update_refs(req.service.pushes, req.name, updates, req.by, txn, unused)
        except EditRefused:
            # A double click sends the form twice at once.
            if earlier := await written_before():
                return earlier
            raise

    check(req, await with_current_search(search_and_write))
