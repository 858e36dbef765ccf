"""The addresses of one repository's pages.
``REV:PATH`` is git's own notation; a ref cannot contain a colon."""

import re
from dataclasses import dataclass
from urllib.parse import quote

ID_PREFIX = "md-"
"""Prefixes a document's ids, so that they do not collide with the page's own ids."""
PATH_LENGTH_MAX = 4096
"""Servers and proxies commonly refuse a request line above 8 KiB."""

_NOT_IN_AN_ADDRESS = re.compile("[\\\\\x00-\x1f\x7f\ud800-\udfff]")
"""Matches the characters that the HTTP front end rejects in URL paths."""


@dataclass(frozen=True, slots=True)
class Links:
    """Builds the URLs of a repository's pages.
    ``rev`` is the branch, tag or commit that the user chose."""

    repository: str
    rev: str = "HEAD"
    root: str = ""
    """The path component of the ``public_url`` setting."""

    def __call__(self, page: str = "") -> str:
        return f"{self.root}/{self.repository}/{page}".rstrip("/")

    def at(self, rev: str) -> Links:
        return Links(self.repository, rev, self.root)

    def to(self, page: str, path: str = "", oid: str = "") -> str:
        """Returns the URL of a path.
        A file whose name cannot appear in a URL is linked by its ``oid``."""
        if not fits(path):
            return f"{self.root}/{self.repository}/{page}/{oid}"
        return f"{self.root}/{self.repository}/{page}/{quote(self.rev)}:{quote(path)}"

    def commit(self, oid: str) -> str:
        return f"{self.root}/{self.repository}/commit/{oid}"

    def compare(self, base: str, topic: str, *, is_direct: bool = False) -> str:
        dots = ".." if is_direct else "..."
        return f"{self.root}/{self.repository}/compare/{quote(base)}{dots}{quote(topic)}"

    def pull(self, number: int, tab: str = "") -> str:
        return self(f"pull/{number}/{tab}")

    def new_pull(self, branch: str, base: str = "") -> str:
        """Returns the page that opens a request for a branch, or leads to its open one."""
        return self(f"pull/new/{quote(base and base + '...')}{quote(branch)}")

    def release(self, tag: str, asset: str = "") -> str:
        return self(
            f"releases/download/{quote(tag)}/{quote(asset)}"
            if asset
            else f"releases/tag/{quote(tag)}"
        )

    def archive(self, form: str = "tar.gz") -> str:
        return f"{self.root}/{self.repository}/archive/{quote(self.rev)}.{form}"


def fits(path: str) -> bool:
    """Whether the path can appear in a URL."""
    return not _NOT_IN_AN_ADDRESS.search(path) and len(quote(path)) <= PATH_LENGTH_MAX


def manual_address(root: str, name: str = "", anchor: str = "") -> str:
    """Returns the address of a file of the manual, or of its contents."""
    path = f"{root}/-/help/{name}".removesuffix("/")
    return f"{path}#{ID_PREFIX}{anchor}" if anchor else path
