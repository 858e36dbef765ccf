"""Matches a query against one file, and picks the lines to show.

A file's text is UTF-8 whose lines end with LF, as ``node/service/workers/searchable.py`` returns
it. The work grows with the text, so it belongs in a worker process.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import groupby, islice

from node.common.answers.search import Excerpt, ExcerptLine
from node.common.search.patterns import Pattern, compiled, literal
from node.common.search.query import And, Not, Or, Owner, Path, Query, Repository, Text, terms

LINE_LENGTH_MAX = 500
LEAD_LENGTH = 60
"""How many characters of a long line are kept before its first match."""
RANGES_MAX = 20
"""How many matches are marked in one line."""
EXCERPT_BYTES_MAX = 4 * 1024**2
LINE_OVERHEAD_BYTES = 64


@dataclass(frozen=True, slots=True)
class Detail:
    """How much of a matching file to show."""

    lines_max: int = 10
    context: int = 0
    """The number of lines before and after each matching line."""
    follows_match: bool = True
    """Whether a long line is cut around its first match. Otherwise its beginning is kept."""


class Matcher:
    def __init__(self, query: Query) -> None:
        """Raises ``InvalidQuery``, but not for a query that the parser has returned."""
        self.query = query
        leaves = list(terms(query))
        self._patterns = {
            term: _compiled(term) for term, _ in leaves if isinstance(term, Text | Path)
        }
        self.has_paths = any(isinstance(term, Path) for term, _ in leaves)
        shown = {term for term, is_wanted in leaves if is_wanted and isinstance(term, Text)}
        self._shown = [self._patterns[term] for term in shown]

    def match(self, repository: str, path: str, text: bytes, detail: Detail) -> Excerpt | None:
        """Returns the lines to show, or ``None`` if the file does not match. A file can match
        without any line, for example by its path."""
        if not self.decide(repository, path, lambda term: self.has(term, text)):
            return None
        return self.excerpt(text, detail)

    def decide(
        self,
        repository: str | None = None,
        path: str | None = None,
        has: Callable[[Text], bool | None] = lambda term: None,
    ) -> bool | None:
        """Whether a file matches. Any fact may be unknown, and so may the answer, as ``None``.
        So a caller can rule out a repository or a path before it reads anything."""

        def value(query: Query) -> bool | None:
            match query:
                case Text():
                    return has(query)
                case Path() if path is not None:
                    return self._patterns[query].search(path.encode(errors="replace")) is not None
                case Repository(name) if repository is not None:
                    return repository.lower() == name
                case Owner(name) if repository is not None:
                    return repository.lower().partition("/")[0] == name
                case Not(part):
                    inner = value(part)
                    return None if inner is None else not inner
                case And(parts):
                    return _combined(map(value, parts), decisive=False)
                case Or(parts):
                    return _combined(map(value, parts), decisive=True)
                case _:
                    return None

        return value(self.query)

    def has(self, term: Text, text: bytes) -> bool:
        """Whether a line of the text has the term. The text may be any run of whole lines."""
        return next(_line_starts(self._patterns[term], text), None) is not None

    def excerpt(self, text: bytes, detail: Detail) -> Excerpt:
        """Returns the first lines that have a wanted term, with their context."""
        merged = merge(*(_line_starts(pattern, text) for pattern in self._shown))
        starts = (start for start, _ in groupby(merged))
        lines = dict[int, ExcerptLine]()
        number = 1
        counted_to = 0
        size = 0
        for start in islice(starts, detail.lines_max):
            number += text.count(b"\n", counted_to, start)
            counted_to = start
            for distance, line in _around(text, start, detail.context):
                if not distance or number + distance not in lines:
                    ranges = [] if distance else self._ranges(line)
                    shown = _cut(number + distance, line, ranges, detail)
                    lines[number + distance] = shown
                    size += size_of(shown)
            if size > EXCERPT_BYTES_MAX:
                break
        return {"lines": list(lines.values()), "has_more_lines": next(starts, None) is not None}

    def _ranges(self, line: bytes) -> list[tuple[int, int]]:
        """Returns the matches in one line, as offsets of bytes. Those that overlap are joined."""
        spans = sorted(
            found.span()
            for pattern in self._shown
            for found in islice(pattern.finditer(line), RANGES_MAX)
        )
        joined = list[tuple[int, int]]()
        for start, end in [span for span in spans if span[0] < span[1]] or [(0, 0)]:
            if joined and start <= joined[-1][1]:
                joined[-1] = joined[-1][0], max(end, joined[-1][1])
            else:
                joined.append((start, end))
        return joined[:RANGES_MAX]


def size_of(line: ExcerptLine) -> int:
    """Estimates the bytes that a line takes in an answer."""
    return LINE_OVERHEAD_BYTES + len(line["text"].encode()) + 10 * len(line["ranges"])


def _compiled(term: Text | Path) -> Pattern:
    if isinstance(term, Path):
        return compiled(term.pattern)
    expression = term.pattern if term.is_regex else literal(term.pattern)
    return compiled(expression, by_line=True, ignores_case=term.ignores_case)


def _combined(values: Iterator[bool | None], *, decisive: bool) -> bool | None:
    """Joins values by OR if ``decisive`` is true, and otherwise by AND."""
    result: bool | None = not decisive
    for value in values:
        if value is decisive:
            return decisive
        if value is None:
            result = None
    return result


def _line_starts(pattern: Pattern, text: bytes) -> Iterator[int]:
    """Yields the offset of each line that matches."""
    at = 0
    while at < len(text) and (found := pattern.search(text, at)):
        offset, _ = found.span()
        start = text.rfind(b"\n", 0, offset) + 1
        if start == len(text):  # an empty match after the last line
            return
        yield start
        at = _end_of_line(text, offset) + 1


def _end_of_line(text: bytes, at: int) -> int:
    end = text.find(b"\n", at)
    return len(text) if end < 0 else end


def _around(text: bytes, start: int, context: int) -> Iterator[tuple[int, bytes]]:
    """Yields the line at ``start`` and its context, in order, each with its distance in lines."""
    distance = 0
    while start and distance > -context:
        start = text.rfind(b"\n", 0, start - 1) + 1
        distance -= 1
    while start < len(text) and distance <= context:
        end = _end_of_line(text, start)
        yield distance, text[start:end]
        start = end + 1
        distance += 1


def _cut(number: int, line: bytes, spans: list[tuple[int, int]], detail: Detail) -> ExcerptLine:
    """Decodes a line, converts the offsets to characters, and shortens it if it is long."""
    text = line.decode(errors="replace")
    if len(text) != len(line):
        spans = [(_length(line[:start]), _length(line[:end])) for start, end in spans]
    offset = 0
    if spans and detail.follows_match and len(text) > LINE_LENGTH_MAX:
        offset = max(0, spans[0][0] - LEAD_LENGTH)
    kept = text[offset : offset + LINE_LENGTH_MAX]
    ranges = [
        [start - offset, min(end - offset, len(kept))]
        for start, end in spans
        if start - offset < len(kept)
    ]
    if spans and not ranges:
        ranges = [[0, 0]]
    shown: ExcerptLine = {"number": number, "text": kept, "ranges": ranges}
    if kept != text:
        shown["cut"] = [offset, len(text) - offset - len(kept)]
    return shown


def _length(text: bytes) -> int:
    return len(text.decode(errors="replace"))
