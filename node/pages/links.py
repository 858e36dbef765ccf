"""The addresses of one repository's pages. ``REV:PATH`` is git's own notation; a ref cannot contain a colon."""

import re
from dataclasses import dataclass
from urllib.parse import quote

PATH_LENGTH_MAX = 4096
"""Servers and proxies commonly refuse a request line above 8 KiB."""

_NOT_IN_AN_ADDRESS = re.compile("[\\\\\x00-\x1f\x7f\ud800-\udfff]")
"""The edge refuses these in every path."""


@dataclass(frozen=True, slots=True)
class Links:
    """``rev`` is the word that the reader chose: a branch, a tag or a commit."""

    repository: str
    rev: str = "HEAD"
    root: str = ""
    """The path of ``public_url``."""

    def __call__(self, page: str = "") -> str:
        return f"{self.root}/{self.repository}/{page}".rstrip("/")

    def at(self, rev: str) -> "Links":
        return Links(self.repository, rev, self.root)

    def to(self, page: str, path: str = "", oid: str = "") -> str:
        """A file whose name cannot stand in an address is linked by its ``oid``."""
        if not fits(path):
            return f"{self.root}/{self.repository}/{page}/{oid}"
        return f"{self.root}/{self.repository}/{page}/{quote(self.rev)}:{quote(path)}"

    def commit(self, oid: str) -> str:
        return f"{self.root}/{self.repository}/commit/{oid}"

    def compare(self, base: str, topic: str) -> str:
        return f"{self.root}/{self.repository}/compare/{quote(base)}...{quote(topic)}"

    def archive(self, form: str = "tar.gz") -> str:
        return f"{self.root}/{self.repository}/archive/{quote(self.rev)}.{form}"


def fits(path: str) -> bool:
    """Whether it can stand in an address."""
    return not _NOT_IN_AN_ADDRESS.search(path) and len(quote(path)) <= PATH_LENGTH_MAX
