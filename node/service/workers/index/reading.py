"""Answers one query from one snapshot of the index, in a worker."""

import heapq
import json
import sqlite3
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from functools import cached_property, lru_cache
from itertools import groupby
from operator import attrgetter, itemgetter
from pathlib import Path
from typing import NamedTuple

import msgspec

from node.common.search.matcher import Detail, Matcher
from node.common.search.parser import parse
from node.common.search.query import Query, Text
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.search_queries import (
    FOUND_BYTES_MAX,
    CandidateQuery,
    Candidates,
    FileKey,
    IndexedCopies,
    IndexedCopy,
    MatchedFile,
    Matches,
    MatchQuery,
)
from node.service.workers.index.candidates import CandidateBlobs
from node.service.workers.index.database import (
    FILE,
    FORMAT,
    Damaged,
    connect,
    is_damage,
    part_count,
    stored_parts,
)
from node.service.workers.index.jobs import IndexJob, IndexResult
from node.service.workers.index.skipped import skipped_counts

WINDOW = 128
"""How many repositories one reply names. It names more only to complete a family."""
MATCH_S = 0.8
"""The CPU time after which a reply says how far it has come."""
HOLDER_BYTES = 200

_AMONG = "IN (SELECT value FROM json_each(?))"
_COPIES = "SELECT key, family, version, voters, tip FROM repository WHERE is_complete"
_HOLDERS = f"SELECT repository FROM file WHERE blob {_AMONG} LIMIT ?"
_FILES_OF_BLOBS = f"SELECT path, blob, repository FROM file WHERE blob {_AMONG} LIMIT ?"
_FILES_OF_REPOSITORY = """
    SELECT path, blob, repository FROM file WHERE repository = ? AND path >= ? ORDER BY path"""

type _File = tuple[bytes, int, int]
"""The path, and the numbers of the blob and of the repository."""


class _Repository(NamedTuple):
    number: int
    key: RepoId
    family: str
    commit: str
    name: str


class _Blob:
    """Decompresses only the parts that are needed."""

    def __init__(self, db: sqlite3.Connection, candidates: CandidateBlobs, number: int) -> None:
        row = db.execute("SELECT oid, size FROM blob WHERE id = ?", (number,)).fetchone()
        if row is None:
            raise Damaged("a file has no blob")
        self.number = number
        self.oid: str = row[0].hex()
        self._count = part_count(row[1])
        self._db = db
        self._candidates = candidates

    @cached_property
    def text(self) -> bytes | None:
        """It is ``None`` for a blob that is not searched."""
        parts = stored_parts(self._db, self.number, self._count)
        return b"".join(parts) if parts else None

    def has(self, matcher: Matcher, term: Text) -> bool:
        numbers = self._candidates.parts_with(term, self.number)
        if numbers is not None and len(numbers) < self._count:
            parts = (part for number in numbers for part in stored_parts(self._db, number, 1))
            is_in_part = any(matcher.has(term, part) for part in parts)
            # An expression may match where a part begins or ends, and not in the whole text.
            if not (is_in_part and term.is_regex):
                return is_in_part
        return self.text is not None and matcher.has(term, self.text)


def run(job: IndexJob) -> IndexResult:
    path = Path(job.folder, FILE)
    try:
        if not path.exists():
            raise Damaged("the index has been deleted")
        with closing(connect(path)) as db:
            db.execute("BEGIN")
            has_format = db.execute("PRAGMA user_version").fetchone() == (FORMAT,)
            if not has_format or db.execute("SELECT identity FROM state").fetchone() != (job.rev,):
                raise Damaged("the index has been replaced")
            if job.candidates:
                return IndexResult(candidates=_candidates(db, job.candidates))
            if job.copies:
                return IndexResult(copies=IndexedCopies(_copies(db, job.copies.repositories)))
            return IndexResult(matches=_matches(db, job.matches) if job.matches else None)
    except Exception as error:
        if is_damage(error):
            return IndexResult(damage=str(error))
        if isinstance(error, sqlite3.Error):
            return IndexResult(problem=f"the search index cannot be read: {error}")
        raise


def _candidates(db: sqlite3.Connection, query: CandidateQuery) -> Candidates:
    parsed, matcher = _compiled(query.text)
    blobs = CandidateBlobs(db, parsed)
    conditions = {"family >= ?": query.family}
    if query.is_confined:
        conditions[f"key {_AMONG}"] = _json(query.repositories)
    if blobs.few is not None:
        holders = db.execute(_HOLDERS, (_json(blobs.few), blobs.few_max)).fetchall()
        if len(holders) < blobs.few_max:
            conditions.pop(f"key {_AMONG}", None)
            conditions[f"id {_AMONG}"] = _json({number for (number,) in holders})
    # With a list, SQLite must not walk all repositories in the order of their index.
    order = "family" if len(conditions) == 1 else "+family"
    where = " AND ".join(conditions).replace("family", order)
    rows = db.execute(
        f"{_COPIES} AND tip != '' AND {where} ORDER BY {order}", [*conditions.values()]
    )

    scope = set(query.repositories) if query.is_confined else None
    copies = list[IndexedCopy]()
    last_family = ""
    for copy in map(_copy_of, rows):
        if scope is not None and copy.repository not in scope:
            continue
        if len(copies) >= WINDOW and copy.family != copies[-1].family:
            last_family = copies[-1].family
            break
        copies.append(copy)
    skipped = skipped_counts(db, matcher, query.repositories)
    return Candidates(tuple(copies), last_family, tuple(skipped))


def _copies(db: sqlite3.Connection, repositories: Iterable[RepoId]) -> tuple[IndexedCopy, ...]:
    return tuple(map(_copy_of, db.execute(f"{_COPIES} AND key {_AMONG}", (_json(repositories),))))


def _copy_of(row: tuple[RepoId, str, int, str, str]) -> IndexedCopy:
    repository, family, version, voters, commit = row
    return IndexedCopy(repository, family, version, _voters_of(voters), commit)


@lru_cache
def _voters_of(text: str) -> VoterSet:
    try:
        return msgspec.json.decode(text, type=VoterSet)
    except msgspec.MsgspecError as error:
        raise Damaged(f"a list of voters is not valid: {error}") from error


def _matches(db: sqlite3.Connection, query: MatchQuery) -> Matches:
    ends_at = time.process_time() + MATCH_S
    parsed, matcher = _compiled(query.text)
    detail = Detail(query.lines_max, query.context, query.follows_match)
    names = dict(query.repositories)
    rows = db.execute(
        f"SELECT id, key, family, tip FROM repository WHERE is_complete AND key {_AMONG}",
        (_json(names),),
    )
    repositories = {
        number: _Repository(number, key, family, tip, names[key])
        for number, key, family, tip in rows
    }
    unsearched = tuple(names.keys() - {each.key for each in repositories.values()})

    blobs = CandidateBlobs(db, parsed)
    by_oid = attrgetter("oid")
    found = list[MatchedFile]()
    size = 0
    for family, path, files in _paths(db, blobs, repositories, query.after):
        holders = dict[int, list[_Repository]]()
        for _, number, repository in files:
            if number in blobs:
                holders.setdefault(number, []).append(repositories[repository])
        for blob in sorted((_Blob(db, blobs, number) for number in holders), key=by_oid):
            key = FileKey(family, path, blob.oid)
            file = key > query.after and _matched(matcher, detail, key, blob, holders[blob.number])
            if file:
                found.append(file)
                size += len(file.excerpt) + HOLDER_BYTES * len(file.holders)
            is_over = len(found) >= query.limit or size >= FOUND_BYTES_MAX
            if key > query.after and (is_over or time.process_time() > ends_at):
                return Matches(tuple(found), key, unsearched)
        if not holders and (family, path) > query.after[:2] and time.process_time() > ends_at:
            return Matches(tuple(found), FileKey(family, path, ""), unsearched)
    return Matches(tuple(found), None, unsearched)


def _paths(
    db: sqlite3.Connection,
    blobs: CandidateBlobs,
    repositories: Mapping[int, _Repository],
    after: FileKey,
) -> Iterator[tuple[str, bytes, Iterator[_File]]]:
    """Yields the files of each family and path, in order. Not all of them are candidates."""
    listed: dict[int, list[_File]] | None = None
    if blobs.few is not None:
        rows = db.execute(_FILES_OF_BLOBS, (_json(blobs.few), blobs.few_max)).fetchall()
        if len(rows) < blobs.few_max:
            listed = {}
            for file in sorted(rows):
                listed.setdefault(file[2], []).append(file)

    by_family = attrgetter("family")
    for family, members in groupby(sorted(repositories.values(), key=by_family), by_family):
        first = after.path if family == after.family else b""
        sources = [
            db.execute(_FILES_OF_REPOSITORY, (member.number, first))
            if listed is None
            else listed.get(member.number, ())
            for member in members
        ]
        for path, files in groupby(heapq.merge(*sources), itemgetter(0)):
            yield family, path, files


def _matched(
    matcher: Matcher, detail: Detail, key: FileKey, blob: _Blob, holders: list[_Repository]
) -> MatchedFile | None:
    path = key.path.decode(errors="replace")
    holders = [each for each in holders if matcher.decide(each.name, path) is not False]
    known = dict[Text, bool]()

    def has(term: Text) -> bool:
        if term not in known:
            known[term] = blob.has(matcher, term)
        return known[term]

    found = [(each.key, each.commit) for each in holders if matcher.decide(each.name, path, has)]
    if not found or blob.text is None:
        return None
    excerpt = matcher.excerpt(blob.text, detail)
    return MatchedFile(key, tuple(found), msgspec.msgpack.encode(excerpt))


@lru_cache(maxsize=1)
def _compiled(text: str) -> tuple[Query, Matcher]:
    query = parse(text)
    return query, Matcher(query)


def _json(values: Iterable[object]) -> str:
    return json.dumps(list(values))
