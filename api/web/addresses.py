"""The web UI's routes, each with its required permission and its handler. Paths that are not in
this table are not served.

``Right.READ`` requires sign-in even for a public repository, because crawlers would request every
line of every commit.
"""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from starlette.types import ASGIApp

from api.authorization import (
    ADMIN,
    ANYBODY,
    CLUSTER_ADMIN,
    EVERYBODY,
    FETCH,
    READ,
    REPORT,
    WRITE,
    Needs,
    On,
)
from api.web import cluster, manual, new, repositories, search, trash
from api.web.account import account, mail, sign_in
from api.web.admin import hooks, log, owners
from api.web.browse import comparisons, contents, diffs, downloads, publishing, releases
from api.web.editing import files as file_edits
from api.web.editing import uploads
from api.web.editing.saving import FILES_FORM, TEXT_FORM
from api.web.page_request import FormKind, Page, PageRequest
from api.web.pulls import (
    commits,
    conversation,
    editing,
    files,
    former_addresses,
    inbox,
    listing,
    muting,
    picks,
    review,
    threads,
)
from api.web.pulls import new as new_pull
from api.web.pulls import queue as merge_queue
from api.web.pulls.writing import names, quotes
from api.web.pulls.writing.previews import with_preview
from api.web.pushes import pushes, undo
from api.web.refs import creation, deletion
from api.web.settings import report, settings
from node.records.access.mail import UNSUBSCRIBE_PATH
from node.records.access.rules import Right
from node.service.hooks.mail_choices import CONFIRM_PATH

Handler = Callable[[PageRequest], Awaitable[Page | ASGIApp]]

FULL_TOKEN = Needs(Right.ADMIN, On.SELF)
VISITOR = Needs(Right.NONE, On.SELF)
"""For pages that need no sign-in, but do need current access records.
``EVERYBODY`` pages need neither."""

_PULL = "/pull/(?P<number>[0-9]{1,10})"
_COMMENT = _PULL + "/comments/(?P<comment>[0-9]{1,16})"
_PICKED_COMMIT = "/pull/of/(?P<commit>[0-9a-f]{7,64})"
_FORMER_PULL = (
    "/(?:pulls?|issues)/(?P<number>[0-9]{1,10})"
    "(?:/(?P<tab>files|changes|commits)(?:/(?P<commit>[0-9a-f.]{7,131}))?)?/?"
)
_PICK = "/(?P<kind>revert|copy)"
_KEYED = FormKind(has_key=True)
_NEW_REF = "/refs/new/(?P<kind>branch|tag)"
_DELETED_REF = "/refs/delete/(?P<ref>(heads|tags)/.+)"


@dataclass(frozen=True, slots=True)
class Address:
    pattern: re.Pattern[str]
    needs: Needs
    answer: Handler
    method: str = "GET"
    for_programs: bool = False
    """Whether scripts and build tools use the route.
    If so, it ignores ``Accept``, and also accepts a token in a header."""
    form: FormKind | None = None
    """It is needed only for a large form that is not about a pull request."""


def _site(path: str, needs: Needs, answer: Handler, method: str = "GET") -> Address:
    return Address(re.compile(path), needs, answer, method)


def _of(
    path: str,
    needs: Needs,
    answer: Handler,
    method: str = "GET",
    *,
    for_programs: bool = False,
    form: FormKind | None = None,
) -> Address:
    return Address(
        re.compile(f"/(?P<repository>[^/]+/[^/]+){path}", re.DOTALL),
        needs,
        answer,
        method,
        for_programs,
        form,
    )


ADDRESSES = (
    _site("/", VISITOR, repositories.index),
    _site("/-/sign-in", EVERYBODY, sign_in.ask),
    _site("/-/sign-in", EVERYBODY, sign_in.begin, "POST"),
    _site("/-/sign-in/(?P<issuer>[^/]+)", EVERYBODY, sign_in.go_to_issuer),
    _site("/-/sign-in/(?P<issuer>[^/]+)/callback", EVERYBODY, sign_in.return_from_issuer),
    _site("/-/sign-out", EVERYBODY, sign_in.end, "POST"),
    _site("/-/new", ANYBODY, new.ask),
    _site("/-/new", ANYBODY, new.create, "POST"),
    _site("/-/pulls", ANYBODY, inbox.show),
    Address(re.compile("/-/pulls/count"), ANYBODY, inbox.count, for_programs=True),
    _site("/-/search", ANYBODY, search.show),
    _site("/-/trash", ANYBODY, trash.show),
    _site("/-/trash", ANYBODY, trash.undelete, "POST"),
    _site("/-/account", ANYBODY, account.show),
    _site("/-/account", ANYBODY, account.change, "POST"),
    _site(CONFIRM_PATH, FULL_TOKEN, mail.show_confirmation),
    _site(CONFIRM_PATH, FULL_TOKEN, mail.confirm, "POST"),
    Address(re.compile(UNSUBSCRIBE_PATH), VISITOR, mail.show_subscription, for_programs=True),
    Address(re.compile(UNSUBSCRIBE_PATH), VISITOR, mail.unsubscribe, "POST", for_programs=True),
    _site("/-/admin/(?P<kind>account)s", CLUSTER_ADMIN, owners.index),
    _site("/-/admin/(?P<kind>account)s", CLUSTER_ADMIN, owners.add, "POST"),
    _site("/-/admin/(?P<kind>account)s/(?P<name>[^/]+)", CLUSTER_ADMIN, owners.show),
    _site("/-/admin/(?P<kind>account)s/(?P<name>[^/]+)", CLUSTER_ADMIN, owners.change, "POST"),
    _site("/-/admin/(?P<kind>group)s", FULL_TOKEN, owners.index),
    _site("/-/admin/(?P<kind>group)s", CLUSTER_ADMIN, owners.add, "POST"),
    _site("/-/admin/(?P<kind>group)s/(?P<name>[^/]+)", FULL_TOKEN, owners.show),
    _site("/-/admin/(?P<kind>group)s/(?P<name>[^/]+)", FULL_TOKEN, owners.change, "POST"),
    _site("/-/admin/webhooks", FULL_TOKEN, hooks.show),
    _site("/-/admin/webhooks", FULL_TOKEN, hooks.change, "POST"),
    _site("/-/admin/log", FULL_TOKEN, log.show),
    _site("/-/cluster", EVERYBODY, cluster.show),
    # A browser does not ask for HTML when it loads an image.
    Address(re.compile("/-/help(?:/(?P<file>.*))?"), EVERYBODY, manual.show, for_programs=True),
    _site("/-/push/(?P<txn>[^/]+)", ANYBODY, pushes.one),
    _site("/(?P<owner>[^/]+)/?", VISITOR, repositories.index),
    _of("/?", FETCH, contents.front),
    _of("/files/(?P<location>.+)", FETCH, contents.files),
    _of(
        "/(?P<form>blob|tree|src)/(?P<location>.+)",
        FETCH,
        contents.of_other_servers,
        for_programs=True,
    ),
    _of("/edit/(?P<location>.+)", READ, file_edits.ask_to_edit),
    _of("/edit/(?P<location>.+)", READ, file_edits.edit, "POST", form=TEXT_FORM),
    _of("/new/(?P<location>.+)", READ, file_edits.ask_to_create),
    _of("/new/(?P<location>.+)", READ, file_edits.create, "POST", form=TEXT_FORM),
    _of("/delete/(?P<location>.+)", READ, file_edits.ask_to_delete),
    _of("/delete/(?P<location>.+)", READ, file_edits.delete, "POST", form=TEXT_FORM),
    _of("/upload/(?P<location>.+)", READ, uploads.ask),
    _of("/upload/(?P<location>.+)", READ, uploads.upload, "POST", form=FILES_FORM),
    _of("/(?:raw|media)/(?P<location>.+)", FETCH, downloads.raw, for_programs=True),
    _of("/(?:log|commits)(?:/(?P<location>.+))?", FETCH, contents.log),
    _of(r"/commit/(?P<rev>.+)\.patch", FETCH, downloads.patch, for_programs=True),
    _of("/commit/(?P<rev>.+)", FETCH, contents.commit),
    _of("/lines/(?P<location>.+)", FETCH, diffs.lines),
    _of("/compare/?", FETCH, comparisons.choose),
    _of(r"/compare/(?:(?P<base>.+)\.\.\.)?(?P<rev>.+)", FETCH, contents.compare),
    _of("/(?:refs|branches|tags)", FETCH, contents.refs),
    _of(_NEW_REF, WRITE, creation.ask),
    _of(_NEW_REF, WRITE, creation.create, "POST", form=_KEYED),
    _of(_DELETED_REF, WRITE, deletion.ask),
    _of(_DELETED_REF, WRITE, deletion.delete, "POST", form=_KEYED),
    _of("/settings", ADMIN, settings.show),
    _of("/settings", ADMIN, settings.change, "POST"),
    _of("/settings/reviews", REPORT, report.show),
    _of(r"/settings/reviews\.csv", REPORT, report.download),
    _of("/pulls/?", FETCH, listing.index),
    _of("/queue(?:/(?P<branch>.*))?", FETCH, merge_queue.show),
    _of(r"/pull/new(?:/(?:(?P<base>.+)\.\.\.)?(?P<head>.*))?", READ, new_pull.ask),
    _of("/pull/new/(?P<head>.+)", WRITE, with_preview(new_pull.create), "POST"),
    _of("/pull/names", READ, names.complete, for_programs=True),
    _of("/pull/quote", READ, quotes.for_script, for_programs=True),
    _of(f"{_PULL}/?", FETCH, conversation.show),
    _of(f"{_PULL}/files", FETCH, files.visit),
    _of(f"{_PULL}/files", READ, with_preview(review.change), "POST"),
    _of(f"{_PULL}/threads", READ, with_preview(threads.change), "POST"),
    _of(f"{_PULL}/mute", READ, muting.change, "POST"),
    _of(_PULL, READ, with_preview(conversation.change), "POST"),
    _of(f"{_PULL}/commits", FETCH, commits.show),
    _of(_FORMER_PULL, FETCH, former_addresses.follow),
    _of(f"{_PULL}/edit", READ, editing.ask),
    _of(f"{_PULL}/edit", READ, with_preview(editing.save), "POST"),
    _of(_PULL + _PICK, READ, picks.ask),
    _of(_PULL + _PICK, READ, with_preview(picks.create), "POST"),
    _of(_PICKED_COMMIT + _PICK, READ, picks.ask),
    _of(_PICKED_COMMIT + _PICK, READ, with_preview(picks.create), "POST"),
    _of(_COMMENT, READ, editing.ask_comment),
    _of(_COMMENT, READ, with_preview(editing.save_comment), "POST"),
    _of("/releases/new", WRITE, publishing.ask),
    _of("/releases/new", WRITE, publishing.publish, "POST", form=publishing.FORM),
    _of("/releases/?", FETCH, releases.index, for_programs=True),
    _of(
        "/releases/(?:latest|tag/(?P<tag>.+)|(?P<bare_tag>[^/]+))",
        FETCH,
        releases.one,
        for_programs=True,
    ),
    _of(
        "/releases/(?:latest/download|download/(?P<tag>.+))/(?P<name>[^/]+)",
        FETCH,
        releases.asset,
        for_programs=True,
    ),
    _of("/pushes", READ, pushes.of_repository),
    _of("/restore", WRITE, undo.ask),
    _of("/restore", WRITE, undo.restore, "POST"),
    _of("/restore/push", WRITE, undo.ask_for_push),
    _of("/restore/push", WRITE, undo.restore_push, "POST"),
    _of("/find/(?P<location>.+)", READ, contents.find),
    _of("/blame/(?P<location>.+)", READ, contents.blame),
    _of(
        r"/archive/(?P<rev>.+)\.(?P<form>tar\.gz|zip)", FETCH, downloads.archive, for_programs=True
    ),
    _of("/(?P<form>tarball|zipball)(?:/(?P<rev>.+))?", FETCH, downloads.archive, for_programs=True),
)


def find(method: str, path: str) -> tuple[Address, dict[str, str]] | None:
    """Returns the first matching route, and the named groups of its pattern."""
    wanted = "GET" if method == "HEAD" else method
    for address in ADDRESSES:
        if address.method != wanted:
            continue
        if found := address.pattern.fullmatch(path):
            return address, found.groupdict("")
    return None
