"""What the routes of pull requests share: the caller, the path's numbers, and a write's result."""

from collections.abc import Awaitable, Callable

import msgspec

from api.github.pushes import require_committed
from api.github.request import ApiRequest
from api.problems import problem
from api.shared.pulls import caller_of
from api.shared.pushes import as_problems
from node.protocol.model.ids import Oid
from node.protocol.model.names import check_oid
from node.records.access.mail import commit_address
from node.records.access.merge_settings import merge_settings
from node.records.pulls.records import Method, Wish
from node.service.pulls.merging import MergeOptions
from node.service.pulls.store import StoredPull
from node.service.pulls.writes import Caller, Written

DIGITS_MAX = 16


class Body(msgspec.Struct, forbid_unknown_fields=True):
    """A field for something that gitquorum lacks, such as labels, is refused and not ignored."""


class Text(Body):
    body: str


class _Merge(Body):
    commit_title: str | None = None
    commit_message: str | None = None
    sha: str | None = None
    merge_method: Method | None = None
    author_email: str | None = None


async def merge_options_in(req: ApiRequest, earlier: Wish | None = None) -> MergeOptions:
    """A request without a method and a message repeats the ``earlier`` wish. Otherwise, the default
    is the first method that the repository allows."""
    asked = req.decode_body(_Merge)
    head = commit_in(asked.sha)
    address = commit_address(req.access_state, req.login)
    if asked.author_email and asked.author_email.lower() != address.lower():
        raise problem(
            "invalid-request",
            f"Your commits have the address {address}. "
            f"Another one can be chosen only at {req.site_url}/-/account.",
        )
    repository = (await req.target()).key
    methods = merge_settings(req.access_state, repository).methods
    is_plain = (asked.merge_method, asked.commit_title, asked.commit_message) == (None, None, None)
    if earlier and is_plain:
        method = earlier.method if earlier.method in methods else methods[0]
        return MergeOptions(method, head, earlier.title, earlier.message)
    method = asked.merge_method or methods[0]
    return MergeOptions(method, head, asked.commit_title, asked.commit_message)


def number_in(req: ApiRequest, part: str = "number") -> int:
    digits = req.parts[part]
    if len(digits) > DIGITS_MAX:
        raise problem("content-absent", "Not Found")
    return int(digits)


async def stored_pull(req: ApiRequest) -> StoredPull:
    return await req.service.pulls.reader.get(req.register, number_in(req))


async def written[Value](
    req: ApiRequest, write: Callable[[Caller], Awaitable[Written[Value]]]
) -> Value:
    """Makes a write, and raises unless it is committed."""
    with as_problems():
        done = await write(caller_of(req, await req.target()))
    require_committed(req, done.outcome)
    req.found = done.register
    return done.value


def commit_in(text: str | None) -> Oid | None:
    """An empty ID, as from an unset variable, is refused. It must not mean the present head."""
    return None if text is None else check_oid(text.lower())
