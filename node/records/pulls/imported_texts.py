"""Copies the reviews and comments of an imported pull request into its record.

Each gets an ID once, and keeps it through updates. A text that was edited or deleted here stays so,
and one that the source has deleted since is kept.
"""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.records.pulls.edits import Edited
from node.records.pulls.former_names import remapped
from node.records.pulls.records import (
    REVIEWS_MAX,
    WHOLE_FILE,
    Anchor,
    Comment,
    Copy,
    Resolution,
    Review,
)
from node.records.pulls.source_pulls import (
    Person,
    SourceComment,
    SourceLines,
    SourcePull,
    SourceReview,
)
from node.records.pulls.stale import fingerprint

COPIES_MAX = 2000
"""How many reviews and comments a pull request remembers, including those that are deleted."""


class TextCopier:
    def __init__(
        self,
        edited: Edited,
        given: SourcePull,
        login_of: Callable[[Person], str],
        time: Callable[[int], int],
    ) -> None:
        """``given`` must be ``fitted``."""
        imported = edited.pull.imported
        assert imported is not None
        self.has_conflict = False
        self.is_cut = False
        self._edited = edited
        self._given = given
        self._login_of = login_of
        self._time = time
        self._imported = imported
        self._copies = {each.key: each for each in imported.copies}
        self._reviews = {each.id: each for each in imported.reviews}
        self._threads: dict[str, Comment] = {}
        self._commits = set(imported.commits)

    def run(self) -> None:
        given = self._given
        self._give_ids()
        for review in given.reviews:
            if copy := self._copies.get(key_of(review)):
                self._take_review(review, copy)
        for comment in given.comments:
            if copy := self._copies.get(key_of(comment)):
                self._take_comment(comment, copy)
        imported = replace(
            self._imported,
            copies=tuple(self._copies.values()),
            reviews=tuple(self._reviews.values()),
            commits=tuple(sorted(self._commits)),
        )
        self._edited.change(imported=imported)

    def _give_ids(self) -> None:
        """A conversation is shown in the order of the IDs."""
        for key in map(key_of, self._given.texts):
            if key in self._copies:
                continue
            if len(self._copies) < COPIES_MAX:
                with suppress(EditRefused):
                    self._copies[key] = Copy(key, self._edited.new_id())
            self.is_cut |= key not in self._copies

    def _take_review(self, given: SourceReview, copy: Copy) -> None:
        if copy.id not in self._reviews and len(self._reviews) >= REVIEWS_MAX:
            self.is_cut = True
            return
        pull = self._edited.pull
        earlier = self._reviews.get(copy.id)
        review = Review(
            id=copy.id,
            author=remapped(earlier.author if earlier else "", self._login_of(given.author)),
            verdict=given.verdict,
            base=self._given.base,
            head=Oid(given.commit or self._given.head_commit or pull.head_oid),
            fork="",
            at_ms=self._time(given.created_ms),
            is_imported=True,
            was_dismissed=given.is_dismissed,
        )
        self._reviews[review.id] = review
        self._commits.add(review.head)
        text = Comment(review.id, review.author, given.body, review.at_ms, review.at_ms, "review")
        if given.body.strip():
            self._put(text, copy)

    def _take_comment(self, given: SourceComment, copy: Copy) -> None:
        created_ms = self._time(given.created_ms)
        updated_ms = max(created_ms, self._time(given.updated_ms or 0))
        author = remapped(copy.author, self._login_of(given.author))
        comment = Comment(copy.id, author, given.body, created_ms, updated_ms)
        if earlier := self._threads.get(given.reply_to or ""):
            comment = replace(comment, anchor=earlier.anchor, reply_to=earlier.thread)
        elif given.lines:
            comment = replace(comment, anchor=self._anchor(given.lines))
        if comment.anchor:
            self._commits.add(comment.anchor.head)
            comment = replace(comment, kind="line", review=self._review_of(given))
            self._threads[given.key] = comment
        self._put(comment, copy)
        if comment.anchor and not comment.reply_to:
            self._take_resolution(comment.id, given.resolved_by)

    def _review_of(self, given: SourceComment) -> int | None:
        copy = self._copies.get(f"r{given.review}") if given.review else None
        return copy.id if copy and copy.id in self._reviews else None

    def _anchor(self, lines: SourceLines) -> Anchor:
        given = self._given
        pull = self._edited.pull
        is_range = lines.start_line is not None and 0 < lines.start_line < lines.line
        return Anchor(
            path=lines.path,
            side=lines.side,
            line=lines.line,
            head=Oid(lines.commit or given.head_commit or pull.head_oid),
            fork=Oid(lines.fork or given.fork or given.base_commit or pull.base_oid),
            hunk="" if lines.line == WHOLE_FILE else lines.hunk,
            start_line=lines.start_line if is_range else None,
        )

    def _put(self, comment: Comment, copy: Copy) -> None:
        wanted = replace(copy, author=comment.author, fingerprint=fingerprint(comment.body))
        if wanted == copy:
            return
        if comment.id in self._imported.edited:
            self.has_conflict |= wanted.fingerprint != copy.fingerprint
            return
        try:
            self._edited.put(replace(comment, is_imported=True))
        except EditRefused:
            self.is_cut = True
        else:
            self._copies[copy.key] = wanted

    def _take_resolution(self, thread: int, by: Person | None) -> None:
        present = self._edited.pull.resolution(thread)
        if (present and not present.is_imported) or thread in self._imported.edited:
            return
        login = remapped(present.by if present else "", self._login_of(by)) if by else ""
        resolution = Resolution(thread, True, login, is_imported=True) if by else None
        if resolution != present:
            self._edited.set_resolution(thread, resolution)


def key_of(text: SourceReview | SourceComment) -> str:
    return f"r{text.key}" if isinstance(text, SourceReview) else f"c{text.key}"
