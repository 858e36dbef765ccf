"""Finds repositories by name, description and topic.

``RepositoryFilter.matches`` decides, from the name and the record. ``RepositoryFilter.narrowed``
only saves work: it uses the index of words (``terms.py``) to reduce the names that a client might
read to those that might match. It reads no term of a repository outside the client's reach, so
neither the results, nor the place where a page ends, nor the work depends on a hidden repository.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Self

from node.records.access.reach import Names, Reach
from node.records.access.records import RepositoryRecord
from node.records.access.state import AccessState
from node.records.access.terms import Term, key_of, term_text, words_of
from node.records.access.visibility import VISIBILITIES

LENGTH_MAX = 256
"""The maximum length of a query, as on GitHub."""
KEYS_MAX = 4
"""The number of keys that are looked up in the index. ``matches`` checks all words."""

TOPIC = "topic:"
FIELDS = frozenset(("name", "description", "topics"))


@dataclass(frozen=True, slots=True)
class RepositoryFilter:
    """Matches a repository that has all ``topics``, and each of the ``texts`` in one of the
    ``fields``.

    A text may be any part of the name. In the description and the topics, it must be a word or the
    start of one."""

    texts: tuple[str, ...] = ()
    topics: tuple[str, ...] = ()
    fields: frozenset[str] = FIELDS

    @classmethod
    def parse(cls, query: str, fields: frozenset[str] = FIELDS) -> Self:
        """Parses a query such as ``billing topic:go``."""
        parts = dict.fromkeys(query.lower().replace('"', "").split())
        topics = tuple(part.removeprefix(TOPIC) for part in parts if part.startswith(TOPIC))
        return cls(tuple(part for part in parts if not part.startswith(TOPIC)), topics, fields)

    def matches(self, name: str, record: RepositoryRecord) -> bool:
        if not set(self.topics) <= set(record.topics):
            return False
        texts = [text for text in self.texts if not ("name" in self.fields and text in name)]
        if not texts:
            return True
        about = record.about if "description" in self.fields else ""
        topics = record.topics if "topics" in self.fields else ()
        words = words_of(" ".join((about, *topics)))
        for text in texts:
            wanted = words_of(text)
            if not wanted or not all(_has(words, each) for each in wanted):
                return False
        return True

    @property
    def keys(self) -> Sequence[str]:
        """Some index keys that every match has.
        There are none if a repository can match by its name alone."""
        texts = (*self.topics, *(() if "name" in self.fields else self.texts))
        # Longer words tend to be rarer.
        words = sorted(words_of(" ".join(texts)), key=len, reverse=True)
        return list(dict.fromkeys(map(key_of, words)))[:KEYS_MAX]

    def narrowed(self, access: AccessState, reach: Reach) -> Reach:
        """Returns a part of ``reach`` that contains all its matches. Granted repositories are not
        narrowed: comparing the grants with the terms of all private repositories would read those
        of hidden ones."""
        keys = self.keys
        if not keys:
            return reach
        having = {
            each: partial(_having, access, [term_text(each, key) for key in keys])
            for each in VISIBILITIES
        }
        if reach.owners is None:
            return Reach(frozenset(), tuple(having.values()))
        owners = sorted(reach.owners)
        sources = (
            names if each in reach.visible else partial(_owned, owners, names)
            for each, names in having.items()
        )
        return Reach(frozenset(), (*sources, *reach.names))


def _has(words: Sequence[str], wanted: str) -> bool:
    return any(word.startswith(wanted) and key_of(word) == key_of(wanted) for word in words)


def _having(access: AccessState, texts: Sequence[str], after: str, start: str) -> Iterator[str]:
    """Yields a superset of the names that have all these terms. Each step skips to the last of the
    terms' next names, so the rarest term bounds the number of steps. Every step yields a name, so
    that the caller can limit the work."""
    if len(texts) == 1:
        yield from access.names(Term.WORD, texts[0], after, start)
        return
    while True:
        following = [next(access.names(Term.WORD, text, after, start), "") for text in texts]
        if not all(following):
            return
        after = max(following)
        yield after


def _owned(owners: Sequence[str], names: Names, after: str, start: str) -> Iterator[str]:
    for owner in owners:
        if start in ("", owner) and (owner > after or after.startswith(owner)):
            yield from names(after, owner)
