"""Searches the files of one revision.

Git only lists and inflates the files. The matcher is that of the index, so both find the same.
The index is not needed, but spares the search most files.
"""

import re
from collections.abc import Container, Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import batched, islice

from node.common.answers.search import FoundFile, SkippedFiles
from node.common.search.matcher import Detail, Matcher
from node.protocol.model.lfs import file_named_by
from node.service.workers.charsets import SNIFF_BYTES, is_binary, text_of
from node.service.workers.git import SAMPLED_BYTES_MAX, Git, TooMuch
from node.service.workers.index.screening import ruled_out
from node.service.workers.jobs import IndexPlace
from node.service.workers.searchable import searchable

FILE_BYTES_MAX = 32 * 1024**2
"""A larger file is left out. Decoding one takes up to ten times its size in memory."""
LISTING_BYTES_MAX = 96 * 1024**2
"""This suffices for about a million files."""
ANONYMOUS_S = 0.8
READERS = 2
"""Most of the time goes into inflating files, which two processes can share."""
SHARED_FROM = 250
"""Fewer files are not worth the start of a second process."""
SCREENED_FROM = 100
"""Fewer files are not worth opening the index."""
BATCH = 8000

_ROW = re.compile(rb"(\d+) \w+ (\w+)\t([^\0]*)\0")
_REGULAR = b"100"
"""The mode of a file begins so, unlike that of a symbolic link or a submodule."""


class RevisionSearch:
    """One pass over the files of a commit at or below ``path``, in the order of ``git grep``.
    Raises ``TooMuch``, ``Unreadable``."""

    def __init__(
        self, git: Git, commit: str, path: str, index: IndexPlace | None, repository: str = ""
    ) -> None:
        self.skipped = SkippedFiles(binary=0, too_large=0, lfs=0)
        self.position = 0
        """The number of the entry at which a later search can resume."""
        self.is_out_of_time = False
        self._git = git
        self._commit = commit
        self._path = path
        self._index = index
        self._repository = repository
        where = ("--", path) if path else ()
        words = "ls-tree", "-r", "-z", commit, *where
        with git.budget.walking():
            self._listing = git.output(*words, bytes_max=LISTING_BYTES_MAX)

    def entries(self) -> Iterator[tuple[str, str]]:
        """Yields each path with its object's ID, or with nothing for a submodule."""
        for row in _ROW.finditer(self._listing):
            yield text_of(row[3]), "" if row[1] == b"160000" else row[2].decode()

    def files(self, matcher: Matcher, shown: Detail, start: int = 0) -> Generator[FoundFile]:
        """Yields the matching files, while ``position`` is that of the yielded file.
        The caller must close the generator."""
        budget = self._git.budget
        candidates = self._candidates(matcher, start, self._ruled_out(matcher))
        reserve_s = budget.left_s - budget.for_walk(ANONYMOUS_S)
        with budget.walking(), closing(self._contents(candidates)) as contents:
            for self.position, path, oid, raw in contents:
                if budget.left_s < reserve_s:
                    self.is_out_of_time = True
                    return
                text = self._text(raw)
                if text is None:
                    continue
                excerpt = matcher.match(self._repository, path, text, shown)
                if excerpt is not None:
                    yield {
                        "repository": self._repository,
                        "commit": self._commit,
                        "path": path,
                        "blob": oid,
                        "copies": [],
                        **excerpt,
                    }

    def _ruled_out(self, matcher: Matcher) -> Container[str]:
        if self._index is None or self._listing.count(b"\0") < SCREENED_FROM:
            return ()
        with self._git.budget.walking():
            return ruled_out(self._index, matcher.query, self._path)

    def _contents(
        self, candidates: Iterator[tuple[int, str, str]]
    ) -> Generator[tuple[int, str, str, bytes | None]]:
        """Yields the position, path, ID and content of each file that may match."""
        for batch in batched(candidates, BATCH, strict=False):
            oids = [oid for _, _, oid in batch]
            count = READERS if len(batch) >= SHARED_FROM else 1
            with ExitStack() as stack:
                readers = [
                    stack.enter_context(closing(self._blobs(oids[first::count])))
                    for first in range(count)
                ]
                for number, candidate in enumerate(batch):
                    yield *candidate, next(readers[number % count])
                for reader in readers:
                    next(reader, None)  # lets the worker keep the process

    def _candidates(
        self, matcher: Matcher, start: int, unmatched: Container[str]
    ) -> Iterator[tuple[int, str, str]]:
        if matcher.decide(self._repository) is False:
            return
        for position, row in islice(enumerate(_ROW.finditer(self._listing)), start, None):
            oid = row[2].decode()
            if oid in unmatched:
                continue
            path = row[3].decode(errors="replace")
            is_excluded = matcher.has_paths and matcher.decide(self._repository, path) is False
            if row[1].startswith(_REGULAR) and not is_excluded:
                yield position, path, oid

    def _blobs(self, oids: Sequence[str]) -> Generator[bytes | None]:
        """Yields each content, or ``None`` for a text that is too large. A large file ends the
        process that reads it, so another one continues."""
        done = 0
        while done < len(oids):
            size = SAMPLED_BYTES_MAX + 1
            try:
                with self._git.reader() as reader:
                    for header, content in reader.objects(oids[done:], FILE_BYTES_MAX):
                        if content is None:
                            size = header.size
                            break
                        done += 1
                        yield content
                    else:
                        return
            except TooMuch:
                pass  # the file is a delta of one that does not fit in memory
            yield self._binary_head(oids[done]) if size <= SAMPLED_BYTES_MAX else None
            done += 1

    def _binary_head(self, oid: str) -> bytes | None:
        """Returns the beginning of a large file, if that shows it to be binary."""
        try:
            head = self._git.blob(oid, SNIFF_BYTES)
        except TooMuch:
            return None
        return head if is_binary(head) else None

    def _text(self, raw: bytes | None) -> bytes | None:
        """Returns the text to search, and counts what is left out."""
        if raw is None:
            self.skipped["too_large"] += 1
            return None
        text = searchable(raw)
        if text is None:
            self.skipped["binary"] += 1
        elif file_named_by(raw):
            self.skipped["lfs"] += 1
        return text
