"""Turns the relative links of a document into addresses of the repository's pages."""

import posixpath
import re
from collections.abc import Container
from typing import Protocol
from urllib.parse import parse_qs, quote, unquote, urlsplit

from node.service.workers.git import Git
from node.service.workers.git_output import Entry
from node.service.workers.links import ID_PREFIX, Links, fits

FOLDERS_MAX = 64
"""The maximum number of folders in which link targets are checked.
Each folder costs one git process."""

_LINES = re.compile(r"L\d+(-L\d+)?")
_REPOSITORY_PAGE = re.compile(
    r"\.\./\.\./((?:blob|tree|raw|commits?|compare|archive)/.+|commits|tags|branches)"
)
"""Matches a relative link that assumes GitHub's URL layout, such as ``../../blob/BRANCH/PATH``."""


def anchor(name: str) -> str:
    """Normalizes an anchor, without adding ``ID_PREFIX``.
    Links written for GitHub may use another case or GitHub's prefix."""
    return name.lower().removeprefix("user-content-")


class Resolver(Protocol):
    def address(self, given: str, page: str = "files", ids: Container[str] = ()) -> str:
        """Returns a link's URL, or an empty string if the target does not exist.
        ``ids`` are the document's anchors."""


class UncheckedTargets:
    """Resolves the links of a text in ``folder``, and assumes that their targets exist."""

    def __init__(self, links: Links, folder: str = ".") -> None:
        self._links = links
        self._folder = folder

    def address(self, given: str, page: str = "files", ids: Container[str] = ()) -> str:
        try:
            parts = urlsplit(given.strip())
        except ValueError:
            return ""
        if parts.scheme or parts.netloc:
            absolute = parts._replace(scheme=parts.scheme or "https")
            return quote(absolute.geturl(), safe="%/:?#[]@!$&'()*+,;=")

        name = anchor(unquote(parts.fragment))
        fragment = name and f"#{ID_PREFIX}{quote(name)}"
        if not parts.path:
            if name in ids:
                return fragment
            return "#main" if name in ("", "top", "readme") else ""

        path = posixpath.normpath(posixpath.join(self._folder, unquote(parts.path)))
        if _LINES.fullmatch(parts.fragment):
            fragment = f"?source=1#{parts.fragment}"
        other = _REPOSITORY_PAGE.fullmatch(path)
        if other and fits(path) and (page == "files" or other[1].startswith("raw/")):
            return self._links(quote(other[1])) + fragment
        path = posixpath.normpath(f"/{path}").lstrip("/")
        page = "raw" if "raw" in parse_qs(parts.query) else page
        if not fits(path) or not self._exists(path, as_file=page == "raw"):
            return ""
        return self._links.to(page, path) + (fragment if page == "files" else "")

    def _exists(self, path: str, *, as_file: bool) -> bool:
        return True


class Targets(UncheckedTargets):
    """Resolves a document's links.
    The document is in ``folder``, within the commit or tree ``top``."""

    def __init__(self, git: Git, top: str, links: Links, folder: str) -> None:
        super().__init__(links, folder)
        self._git = git
        self._top = top
        self._listings: dict[str, dict[str, Entry]] = {}

    def _exists(self, path: str, *, as_file: bool) -> bool:
        if not path:
            return not as_file
        folder = posixpath.dirname(path)
        if folder not in self._listings:
            if len(self._listings) >= FOLDERS_MAX:
                return True
            entries = self._git.entries(self._top, *(("--", f"{folder}/") if folder else ()))
            self._listings[folder] = {entry.path: entry for entry in entries}
        entry = self._listings[folder].get(path)
        return entry is not None and (entry.is_file or not as_file)
