"""The branch or pull request whose files a page changes, and the jobs that read or build on it."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
from urllib.parse import urlencode

from api.shared.jobs import jobs_of
from api.shared.revisions import Rev, default_branch, guess, ref_of
from api.web.page_request import PageRequest
from api.web.pulls.viewed import Viewer
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.access.protection.protect import has_branches
from node.records.pulls.records import NUMBER_MAX, Pull, branch_ref
from node.service.pulls.reads import head_tip, tip_of
from node.service.workers.editing.jobs import EditJob, EditResult
from node.service.workers.links import Links
from node.service.workers.revisions import FULL_ID, link_name


@dataclass(frozen=True, slots=True)
class Place:
    req: PageRequest
    branch: str
    """For a pull request, this is its base."""
    path: str
    tip: str
    """It is empty in an empty repository, and after the branch has been deleted."""
    pull: Pull | None = None
    is_absent: bool = False
    """Whether a page has looked for a file at the path in vain."""
    pinned: str = ""
    """The commit that the editor shows instead of the tip. See ``pinned_at``."""

    @classmethod
    async def of(cls, req: PageRequest) -> Place:
        """Reads ``BRANCH:PATH`` or GitHub's ``BRANCH/PATH``, and the parameter ``pull``. The place
        may be gone, because a text that was typed there must be shown again."""
        register = req.register
        word, colon, path = req.parts["location"].partition(":")
        if not colon:
            rev, path = guess(req.refs, word)
            word = rev.word
        branch = default_branch(register) if word == "HEAD" else word.removeprefix("refs/heads/")
        tip = tip_of(register, branch)
        pull = None
        if number := req.number("pull", 0, NUMBER_MAX):
            pull = (await req.service.pulls.reader.get(register, number)).pull
            branch = pull.base
            tip = head_tip(register, pull) if pull.is_open else None
        return cls(req, branch, path.strip("/"), tip or "", pull)

    async def pinned_at(self, commit: str) -> Place:
        """After Back, a browser loads the page again, and puts in the text that was typed. That
        text would undo all newer changes, unless the address names the commit on which it began."""
        register = self.req.register
        is_id = FULL_ID.fullmatch(commit) and len(commit) == len(self.tip)
        published = self.req.service.published
        if is_id and (commit == self.tip or await published.is_on_ref(register, Oid(commit))):
            return replace(self, pinned=commit)
        return self

    @property
    def shown(self) -> str:
        """The commit on which a new form begins."""
        return self.pinned or self.tip

    @property
    def is_empty(self) -> bool:
        return not has_branches(self.req.register.refs)

    @property
    def absence(self) -> str:
        """Says what is missing here, if anything is."""
        if self.pull and not self.pull.is_open:
            return f"Pull request #{self.pull.number} is {self.pull.state}."
        if not (self.tip or self.is_empty):
            return f"There is no branch {self.branch}."
        return f"There is no file {self.path}." if self.is_absent else ""

    @property
    def links(self) -> Links:
        """They lead to the files as they are now."""
        return self.req.links.at(self.tip) if self.pull else links_to(self.req, self.branch)

    @property
    def back(self) -> str:
        if self.pull:
            return self.req.links.pull(self.pull.number, "files")
        path = "" if self.is_absent else self.path
        return self.links.to("files", path) if self.tip else self.req.links()

    def address(self, page: str, **query: object) -> str:
        if self.pull:
            query = {"pull": self.pull.number, **query}
        path = links_to(self.req, self.branch).to(page, self.path)
        return f"{path}?{urlencode(query)}" if query else path

    def at(self, path: str) -> Place:
        return replace(self, path=path)

    async def run(
        self, operation: Any, commit: str, register: Register | None = None, **fields: Any
    ) -> EditResult:
        """Raises ``EditRefused``."""
        job_of = partial(
            EditJob, rev=self.links.rev, oid=commit, path=self.path, operation=operation, **fields
        )
        result = await jobs_of(self.req).run(register or self.req.register, job_of)
        if result.refusal:
            raise EditRefused(result.refusal)
        return result


def links_to(req: PageRequest, branch: str) -> Links:
    return req.links.at(link_name(branch_ref(branch), req.register.refs))


def is_editable(req: PageRequest, rev: Rev) -> bool:
    """Whether the pages of this revision link to the editor."""
    if not (req.signed_in and (ref_of(req.refs, rev.word) or "").startswith("refs/heads/")):
        return False
    viewer = Viewer(req)
    return viewer.may_write or viewer.may_open_pull


def link_in(req: PageRequest, pull: Pull) -> Callable[[str], str] | None:
    """Returns what links to the editor for a pull request's files, if the viewer may use that."""
    built_commits = req.service.pulls.built_commits
    if not req.signed_in or built_commits.obstacle_in(req.register, req.who, pull):
        return None
    head = pull.head_oid
    return lambda path: Place(req, pull.base, path, head, pull).address("edit", at=head)
