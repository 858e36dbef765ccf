"""What ``search_results.html`` shows, for a search of one revision or of all repositories."""

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from markupsafe import Markup, escape

from node.common.answers.search import (
    ExcerptLine,
    FilePlace,
    FoundFile,
    SkippedFiles,
    UncoveredRepository,
)
from node.common.search.matcher import Detail
from node.common.search.notices import UNCOUNTED, UNCOVERED, skipped_sentence
from node.service.workers.charsets import revealed, visible
from node.service.workers.links import Links, fits, manual_address

FILES_MAX = 20
DETAIL = Detail(lines_max=5, context=1)


@dataclass(frozen=True, slots=True)
class ResultsView:
    query: str
    root: str
    file_bytes_max: int
    error: str = ""
    """Why the query was not understood."""
    outage: str = ""
    """Why the cluster cannot search now."""
    files: Sequence[FoundFile] = ()
    skipped: SkippedFiles | None = None
    uncovered: Sequence[UncoveredRepository] = ()
    uncovered_count: int = 0
    has_partial_counts: bool = False
    following: str = ""
    """The address of the next page."""
    is_later_page: bool = False
    is_one_file: bool = False
    names_repositories: bool = False

    @property
    def manual(self) -> str:
        return manual_address(self.root, "docs/use/search.md")

    @property
    def left_out(self) -> str:
        if self.skipped is None:
            return ""
        sentence = skipped_sentence(self.skipped, self.file_bytes_max, self.has_partial_counts)
        if self.has_partial_counts and self.names_repositories:
            return f"{sentence} {UNCOUNTED}".lstrip()
        return sentence

    def reason(self, uncovered: UncoveredRepository) -> str:
        return UNCOVERED[uncovered["reason"]]

    def address(self, place: FilePlace, blob: str) -> str:
        """Links to a file's source, which has lines even if the file is a document.
        A path that is not UTF-8 has lost its bytes, so such a file is linked by its ID."""
        links = self._links(place)
        path = place["path"]
        return f"{links.to('files', path) if _is_exact(path) else links(f'files/{blob}')}?source=1"

    def all_lines(self, place: FilePlace) -> str:
        """Links to the same search in this file alone, if there is such a page."""
        if self.is_one_file or not _is_exact(place["path"]):
            return ""
        return f"{self._links(place).to('find', place['path'])}?{urlencode({'q': self.query})}"

    def marked(self, line: ExcerptLine) -> Markup:
        text = line["text"]
        before, after = line.get("cut", (0, 0))
        parts = ["…" if before else ""]
        at = 0
        for start, end in line["ranges"]:
            if start < end:
                parts += _escaped(text[at:start]), f"<mark>{_escaped(text[start:end])}</mark>"
                at = end
        parts += _escaped(text[at:]), "…" if after else ""
        return Markup("".join(parts))

    def _links(self, place: FilePlace) -> Links:
        return Links(place["repository"], place["commit"], self.root)


def _is_exact(path: str) -> bool:
    return fits(path) and "\ufffd" not in path


def _escaped(text: str) -> str:
    return str(escape(visible(revealed(text))))
