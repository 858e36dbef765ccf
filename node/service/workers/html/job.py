"""The job that renders a page, and its result."""

from typing import ClassVar

from node.service.workers.html.diffs.choices import Choices
from node.service.workers.html.diffs.layout import Commented
from node.service.workers.html.references import Autolinks
from node.service.workers.jobs import LIMITS, PARTIAL_CACHE_S, IndexPlace, Job, Result


class PageResult(Result):
    """Contains either the main content of a page, or the id of an object to download."""

    title: str = ""
    html: bytes = b""
    status: int = 200
    commit: str = ""
    """The full id of the displayed commit."""
    oid: str = ""
    """The id of the object to download."""
    size_bytes: int = 0
    """The size of a raw file."""
    content: bytes | None = None
    """The content of a small raw file."""
    large_file: str = ""
    """If the object is a Git LFS pointer, the large file that it points to."""
    charset: str = ""
    """The encoding of a raw file, or an empty string for a binary file."""
    has_blame: bool = False
    is_file: bool = False
    is_folder: bool = False
    facts: str = ""
    """A file's line count and size."""
    message: str = ""
    """The message of a branch's only commit, which a new pull request suggests."""
    hurried: bool = False
    """Whether the page is incomplete because time ran out."""
    unfinished: bool = False
    """Whether the page still lacks some last commits.
    If so, it is not cached, and the next request resumes the search."""


class PageJob(Job[PageResult], frozen=True, kw_only=True):
    result_type: ClassVar = PageResult
    kind: str
    repository: str
    root: str = ""
    """The path component of the ``public_url`` setting."""
    own_urls: tuple[str, ...] = ()
    """The base URLs of this cluster, for links to submodules."""
    tag_oid: str = ""
    """The tag object, if ``rev`` names an annotated tag. ``oid`` is then the tagged object."""
    version: int = 0
    """The repository's version. It is set only for pages that read refs."""
    page: int = 1
    query: str = ""
    names_only: bool = False
    start: int = 0
    """The number of the file at which a search resumes."""
    index: IndexPlace | None = None
    text: str = ""
    """The notes of a release."""
    autolinks: Autolinks = ()
    """Those that the reader may see. They are set only for pages that show a whole message."""
    source: bool = False
    """Show the source of a document or an SVG image."""
    plain_blame: bool = False
    """Do not skip the commits in ``.git-blame-ignore-revs``."""
    base: str = ""
    base_oid: str = ""
    is_direct: bool = False
    """Show the diff from the base itself, and not from the merge base."""
    commits_page: int = 1
    """The page of a comparison's commits. ``choices`` has that of its files."""
    steps: str = ""
    """The way from a commit to one of its ancestors, such as ``~3``."""
    choices: Choices = Choices()
    gaps: tuple[tuple[int, int, int], ...] = ()
    """The first old line, the first new line and the length of each gap that is to be expanded."""
    commented: Commented = ""
    pull: int = 0
    """The pull request whose commits are listed."""

    @property
    def walk(self) -> str:
        walks = {
            "blame": True,
            "compare": True,
            "proposal": True,
            "log": bool(self.path),
            "find": bool(self.query) and not self.names_only,
        }
        return self.kind if walks.get(self.kind) else ""

    def too_large(self) -> PageResult:
        html = (
            f'<p class="empty">Too large to show here. The limits are {LIMITS}. '
            "Clone the repository to see it.</p>"
        ).encode()
        return PageResult("Too large to show", html, 422, cache_s=PARTIAL_CACHE_S)
