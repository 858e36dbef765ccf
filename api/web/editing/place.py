"""The branch or pull request whose files a page changes, and the jobs that read or build on it."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from api.shared.jobs import jobs_of
from api.shared.revisions import Rev, default_branch, guess, ref_of
from api.web.page_request import NotFound, PageRequest
from api.web.pulls.viewed import Viewer
from node.common.ports.errors import EditRefused
from node.protocol.model.register import Register
from node.records.access.protection.protect import has_branches
from node.records.pulls.records import NUMBER_MAX, Pull, branch_ref
from node.service.pulls.reads import head_tip, tip_of
from node.service.workers.editing.jobs import EditJob, EditResult
from node.service.workers.links import Links
from node.service.workers.revisions import link_name


@dataclass(frozen=True, slots=True)
class Place:
    req: PageRequest
    branch: str
    """For a pull request, this is its base."""
    path: str
    tip: str
    """It is empty in an empty repository, and after the branch has been deleted."""
    pull: Pull | None = None

    @classmethod
    async def of(cls, req: PageRequest) -> Place:
        """Reads ``BRANCH:PATH`` or GitHub's ``BRANCH/PATH``, and the parameter ``pull``. A form
        gets its place even if that is gone, because its text must be shown again."""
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
        if not tip and has_branches(register.refs) and req.request.method != "POST":
            raise NotFound
        return cls(req, branch, path.strip("/"), tip or "", pull)

    @property
    def is_empty(self) -> bool:
        return not has_branches(self.req.register.refs)

    @property
    def links(self) -> Links:
        """They lead to the files as they are now."""
        return self.req.links.at(self.tip) if self.pull else links_to(self.req, self.branch)

    @property
    def back(self) -> str:
        if self.pull:
            return self.req.links.pull(self.pull.number, "files")
        return self.links.to("files", self.path) if self.tip else self.req.links()

    def address(self, page: str) -> str:
        query = f"?pull={self.pull.number}" if self.pull else ""
        return links_to(self.req, self.branch).to(page, self.path) + query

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
    return lambda path: Place(req, pull.base, path, pull.head_oid, pull).address("edit")
