"""The results of a code search."""

from typing import Annotated, Literal, NotRequired, TypedDict

from node.common.answers.common import EXAMPLES, SHA1, Default, example

FILES_MAX = 100
LINES_MAX = 100_000
CONTEXT_MAX = 10
"""The most that one request may ask for: files, matching lines of each, and lines around those."""

type UncoveredReason = Literal["indexing", "unavailable", "timeout"]


@example({"number": 12, "text": "data = yaml.load(text)", "ranges": [[7, 17]]})
class ExcerptLine(TypedDict):
    """A matching line, or a line of its context."""

    number: Annotated[int, "Counted from 1."]
    text: Annotated[str, "The line, or 500 of its characters."]
    ranges: Annotated[
        list[list[int]],
        "The start and the end of each match, in code points of text. Empty for context.",
    ]
    cut: NotRequired[
        Annotated[
            list[int],
            Default([0, 0]),
            "How many characters of a long line are missing before and after.",
        ]
    ]


class Excerpt(TypedDict):
    """The lines that a search shows of one file."""

    lines: list[ExcerptLine]
    has_more_lines: Annotated[bool, "Whether more lines match than are listed."]


@example({"repository": "bob/web", "commit": SHA1, "path": "src/load.py"})
class FilePlace(TypedDict):
    """A file at one commit."""

    repository: str
    commit: str
    path: str


@example(
    {
        **EXAMPLES["FilePlace"],
        "repository": "acme/web",
        "blob": SHA1,
        "lines": [EXAMPLES["ExcerptLine"]],
        "has_more_lines": False,
        "copies": [EXAMPLES["FilePlace"]],
    }
)
class FoundFile(FilePlace, Excerpt):
    """A file that matches the query."""

    blob: str
    copies: Annotated[list[FilePlace], "The same file in forks, which is not listed again."]


@example({"binary": 12, "too_large": 1, "lfs": 0})
class SkippedFiles(TypedDict):
    """How many files were not searched, for each reason."""

    binary: int
    too_large: int
    lfs: NotRequired[Annotated[int, "Of a file in Git LFS, only the pointer is searched."]]


@example({"repository": "acme/api", "reason": "indexing"})
class UncoveredRepository(TypedDict):
    """A repository whose results may be missing or outdated."""

    repository: str
    reason: UncoveredReason


@example(
    {
        "files": [EXAMPLES["FoundFile"]],
        "next": None,
        "skipped": EXAMPLES["SkippedFiles"],
        "uncovered": [EXAMPLES["UncoveredRepository"]],
        "uncovered_count": 1,
        "has_partial_counts": False,
    }
)
class CodeResults(TypedDict):
    """One page of the files that match a query."""

    files: list[FoundFile]
    next: Annotated[str | None, "Cursor of the next page; the Link header has it too."]
    skipped: SkippedFiles
    uncovered: Annotated[list[UncoveredRepository], "At most 1,000 are named."]
    uncovered_count: Annotated[int, "If it is 0, the search has seen every acknowledged push."]
    has_partial_counts: Annotated[bool, "Whether skipped and uncovered_count are lower bounds."]
