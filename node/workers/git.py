"""Runs git for one job. Every process has limits on time and output, and exits before the call that
started it returns.

Git receives object ids; user input is never passed as an option or a revision. Paths come after
``--``, and are literal.
"""

import os
import re
import select
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from math import inf
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any, TypeVar

from node.common.commit_graph import is_sound
from node.common.recorder import RECORDER
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.workers.budget import Budget
from node.workers.charsets import decode_field, text_of, visible
from node.workers.identities import identity_in
from node.workers.jobs import BEYOND_GIT, Job, Limits
from node.workers.revisions import FULL_ID

OUTPUT_BYTES_MAX = 8 * 1024**2
GREP_BYTES_MAX = 2 * 1024**2
READ_BYTES = 256 * 1024
READ_AHEAD_BYTES_MAX = 1024**2
"""``Git.locate`` reads a file of up to this size, because most jobs need it next."""
WORD_LENGTH_MAX = 16 * 1024
"""The maximum length of an argument to git.
A file name in a tree can exceed the system's limit for arguments."""

WALKS = frozenset(("blame", "for-each-ref", "log", "merge-base", "rev-list", "tag"))
"""The commands whose cost grows with the history or the number of refs (``budget.py``)."""

COMMIT_FORMAT = "--format=%H%x00%P%x00%aN%x00%at%x00%ct%x00%<(400,trunc)%s%x00"
COMMIT_FIELDS = 6
_UNPARSED_AUTHORS = ("", "%aN", "(unknown)")
"""The placeholders that git prints for an author line that lacks a name or an email."""

FOLDER = "040000"
SUBMODULE = "160000"
LINK = "120000"
_FILE_MODES = ("100644", "100755", LINK)
_MODE_OF_TYPE = {"commit": SUBMODULE, "tree": FOLDER}
T = TypeVar("T")
Match = tuple[bytes, bytes, bytes]
"""The path, number and text of a line that ``git grep`` found."""
_MATCH = re.compile(OID_PATTERN.encode() + rb":([^\0]*)\0(\d+)\0([^\n]*)\n")


class Absent(Exception):
    """The requested item is not in the repository. The message is shown to the user."""


class TooMuch(Exception):
    """Git took too long, produced too much output, or cannot display the content."""


class Unreadable(Exception):
    """Git failed to read something that should exist. The message comes from git."""


@dataclass(frozen=True, slots=True)
class Commit:
    oid: str
    parents: list[str]
    author: str
    written_at: int
    committed_at: int
    subject: str


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry of a tree. ``size`` is 0 for anything but a file."""

    mode: str
    oid: str
    size: int
    path: str

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def is_folder(self) -> bool:
        return self.mode == FOLDER

    @property
    def is_file(self) -> bool:
        return self.mode not in (FOLDER, SUBMODULE)


class ObjectReader:
    """Reads many objects through one ``git cat-file --batch``. The caller limits the time."""

    def __init__(self, requests: int, answers: IO[bytes]) -> None:
        self._requests = requests
        self._answers = answers
        self._has_unread_content = False

    def contents(self, *names: str) -> list[bytes | None]:
        """Reads objects; a missing one is ``None``.
        Names must fit in a pipe buffer and lack newlines. Raises ``TooMuch`` for a large object,
        and from then on, because its content would be taken for the next answer."""
        self._request(*names)
        return [self._next() for _ in names]

    def object(self, name: str, bytes_max: int) -> tuple[Entry, bytes | None] | None:
        """Reads one object, with an entry like that of ``Git.object``. If it is larger than
        ``bytes_max``, its content is ``None``, and later reads raise ``TooMuch``."""
        self._request(name)
        entry = _entry_of(self._header())
        if entry is None:
            return None
        if entry.size > bytes_max:
            self._has_unread_content = True
            return entry, None
        return entry, self._content(entry.size)

    def _request(self, *names: str) -> None:
        if self._has_unread_content:
            raise TooMuch
        with suppress(BrokenPipeError):
            os.write(self._requests, "".join(f"{name}\n" for name in names).encode())

    def _next(self) -> bytes | None:
        size = self._header().split()[-1]
        if not size.isdigit():
            return None
        if int(size) > OUTPUT_BYTES_MAX:
            self._has_unread_content = True
            raise TooMuch
        return self._content(int(size))

    def _header(self) -> bytes:
        header = self._answers.readline()
        if not header:
            raise EOFError
        return header

    def _content(self, size: int) -> bytes:
        content = self._answers.read(size)
        if not self._answers.read(1):
            raise EOFError
        return content


class Git:
    """Runs git in one repository.
    ``advice`` is a git command with which the user can view the same content in a clone."""

    def __init__(self, folder: str, budget: Budget | None = None) -> None:
        self.budget = budget or Budget(Limits())
        self.advice = "git log"
        self.exit_code = 0
        """The exit code of the last command."""
        self.reads_graph = False
        self._folder = folder
        self._work_tree: Path | None = None
        self._read_ahead: dict[str, bytes] = {}
        self._environment = {**os.environ, "GIT_DIR": folder, "GIT_LITERAL_PATHSPECS": "1"}

    @cached_property
    def object_format(self) -> ObjectFormat:
        """Raises ``Unreadable``."""
        try:
            return ObjectFormat.in_config(Path(self._folder, "config").read_bytes())
        except OSError as error:
            raise Unreadable(
                f"not a git repository: its configuration cannot be read: {error.strerror}"
            ) from error

    @property
    def left_s(self) -> float:
        """The time that is left for walks. Other work gets ``budget.work_left_s``."""
        return self.budget.left_s

    def with_variables(self, **variables: str) -> "Git":
        twin = copy(self)
        twin._environment = self._environment | variables
        return twin

    def in_work_tree(self, git_dir: Path, work_tree: Path) -> "Git":
        twin = self.with_variables(GIT_DIR=str(git_dir), GIT_WORK_TREE=str(work_tree))
        twin._work_tree = work_tree
        return twin

    def with_graph(self, show: Callable[[], T]) -> T:
        """Runs a function that only reads, with the commit-graph if that is sound. No write or
        decision may depend on its result (K5). If git fails, it runs again without the graph."""
        self.reads_graph = is_sound(Path(self._folder))
        if self.reads_graph:
            try:
                return show()
            except Unreadable:
                self.reads_graph = False
        return show()

    def advise(self, *words: str) -> None:
        self.advice = shlex.join(("git", *words))

    def output(
        self,
        *words: str,
        bytes_max: int = OUTPUT_BYTES_MAX,
        stdin: bytes = b"",
        may_find_nothing: bool = False,
    ) -> bytes:
        """Returns all of git's output. Raises ``TooMuch``, ``Unreadable``."""
        output, complete = self.limited_output(
            *words, bytes_max=bytes_max, stdin=stdin, may_find_nothing=may_find_nothing
        )
        if not complete:
            raise TooMuch
        return output

    def limited_output(
        self,
        *words: str,
        for_s: float = inf,
        bytes_max: int = OUTPUT_BYTES_MAX,
        stdin: bytes = b"",
        enough: Callable[[bytes], bool] = lambda piece: False,
        may_find_nothing: bool = False,
    ) -> tuple[bytes, bool]:
        """Returns the output up to the limit, and whether it is complete. ``enough`` is called with
        each chunk, and can stop the read. ``stdin`` must fit in a pipe's buffer."""
        with TemporaryFile() as errors, self._running(words, errors) as (git, left_s):
            ends_at = time.monotonic() + min(left_s, for_s)
            output, complete = _read(git, stdin, ends_at, bytes_max, enough)
            code = git.wait() if complete else 0
            if code == -signal.SIGXCPU:
                return output, False
            self.exit_code = code
            if code and not (code == 1 and may_find_nothing):
                raise _failure(words[0], code, errors)
        return output, complete

    @contextmanager
    def reader(self) -> Iterator[ObjectReader]:
        """Raises ``TooMuch``, ``Unreadable``."""
        with (
            TemporaryFile() as errors,
            self._running(("cat-file", "--batch"), errors) as (git, _),
        ):
            assert git.stdin is not None
            assert git.stdout is not None
            try:
                with open(git.stdout.fileno(), "rb", READ_BYTES, closefd=False) as answers:
                    yield ObjectReader(git.stdin.fileno(), answers)
            except EOFError:
                raise _failure("cat-file", git.wait(), errors) from None

    @contextmanager
    def _running(
        self, words: tuple[str, ...], errors: IO[bytes]
    ) -> Iterator[tuple["subprocess.Popen[bytes]", float]]:
        """Yields the process, and the time that it may take."""
        with (
            self.budget.walking() if words[0] in WALKS else nullcontext(),
            self._start(words, errors.fileno()) as git,
        ):
            try:
                with self.budget.running(git.pid) as left_s:
                    yield git, left_s
            finally:
                git.kill()

    def _start(self, words: tuple[str, ...], errors: int) -> "subprocess.Popen[bytes]":
        if max(map(len, words)) > WORD_LENGTH_MAX:
            raise TooMuch
        return subprocess.Popen(
            ("git", *words),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            env=_allowing_graph(self._environment) if self.reads_graph else self._environment,
            cwd=self._work_tree,
            bufsize=0,
        )

    # ------------------------------------------------------------ queries that many jobs share

    def object(self, oid: str, word: str) -> Entry:
        """Looks up an object by id. A commit has the mode ``SUBMODULE``, as in a tree.
        Raises ``Absent``."""
        found = None
        if oid and not self.abbreviates_record(oid):
            output = self.output("cat-file", "--batch-check", stdin=f"{oid}^{{}}\n".encode())
            found = _entry_of(output)
        if found is None:
            if oid not in ("", word.lower()):
                # A ref points to the object, so it should exist.
                raise Unreadable(f"missing object {oid}")
            raise Absent(f"There is no branch, tag or commit {visible(word)}.")
        return found

    def abbreviates_record(self, oid: str) -> bool:
        """Whether this is an abbreviated id of a commit behind a metadata ref, which must then be
        treated exactly like an absent object. Such commits are so many that one could be guessed,
        and it may hold a deleted comment, or a pull request of a fork's private parent."""
        if not oid or FULL_ID.fullmatch(oid):
            return False
        with self.reader() as reader:
            (content,) = reader.contents(f"{oid}^{{commit}}")
        return is_record(content or b"")

    def commit_id(self, oid: str, word: str) -> str:
        """Raises ``Absent``."""
        found = self.object(oid, word)
        if found.mode != SUBMODULE:
            raise Absent(f"{visible(word)} is not a commit.")
        return found.oid

    def locate(self, job: Job[Any]) -> tuple[str, Entry]:
        """Returns the commit (empty if the job names a tree or file by id) and the entry at the
        path. Raises ``Absent``."""
        located = self._locate_in_commit(job.oid, job.path)
        if located:
            return located

        top = self.object(job.oid, job.rev)
        commit = top.oid if top.mode == SUBMODULE else ""
        if not job.path:
            root = Entry(FOLDER, commit, 0, "") if commit else top
            return commit, root
        if is_plain(job.path) and not top.is_file:
            entries = self.entries(top.oid, "--", job.path)
            if entries:
                return commit, entries[0]
        raise Absent(f"Path {visible(job.path)} does not exist in {visible(job.rev)}.")

    def _locate_in_commit(self, oid: str, path: str) -> tuple[str, Entry] | None:
        """Finds an ordinary file or folder of a commit with one process. Returns ``None`` in every
        other case, because this command does not tell an absent path from a lost object."""
        is_ordinary = is_plain(path) and path.isprintable() and len(path) < select.PIPE_BUF // 8
        if not (is_ordinary and FULL_ID.fullmatch(oid)):
            return None
        folder, slash, name = path.rpartition("/")
        with self.reader() as reader:
            top, content = reader.object(oid, READ_AHEAD_BYTES_MAX) or (None, None)
            if top is None or top.mode != SUBMODULE or content is None:
                return None
            _, tree = reader.object(f"{oid}:{folder}{slash}", READ_AHEAD_BYTES_MAX) or (None, None)
            mode, found = _in_tree(tree or b"", name.encode(), ObjectFormat.of(top.oid))
            if mode == FOLDER:
                return top.oid, Entry(mode, found, 0, path)
            if mode not in _FILE_MODES:
                return None
            file, content = reader.object(found, READ_AHEAD_BYTES_MAX) or (None, None)
        if file is None or not file.is_file:
            return None
        if content is not None:
            self._read_ahead = {file.oid: content}
        return top.oid, replace(file, mode=mode, path=path)

    def entries(self, *words: str) -> list[Entry]:
        return entries_of(self.output("ls-tree", "-z", "-l", *words))

    def commits(self, *words: str) -> list[Commit]:
        return self.with_authors(commits_of(self.output("log", COMMIT_FORMAT, *words)))

    def with_authors(self, commits: list[Commit]) -> list[Commit]:
        """Reads the commit objects to fill in the authors and times that git could not parse."""
        oids = [
            commit.oid
            for commit in commits
            if commit.author in _UNPARSED_AUTHORS or not commit.committed_at
        ]
        if not oids:
            return commits
        with self.reader() as reader:
            parsed = {oid: _identity_fields(reader.contents(oid)[0] or b"") for oid in oids}
        return [replace(commit, **parsed.get(commit.oid, {})) for commit in commits]

    def grep(
        self,
        query: str,
        top: str,
        path: str,
        for_s: float,
        *,
        regex: bool = False,
        ignore_case: bool = True,
        enough: Callable[[Match], bool] = lambda match: False,
    ) -> tuple[list[Match], bool]:
        """Returns the matching lines below ``path``, and whether the search stayed within its
        limits. It ends with the first match for which ``enough`` is true. ``for_s`` limits
        anonymous callers, and regular expressions, which can be hostile."""
        if regex:
            how = ["-E"]
        elif "\\" in query:
            how = ["-G"]
            query = literal_pattern(query)
        else:
            how = ["-F"]
        if ignore_case:
            how.append("-i")
        # In the C locale, which is faster, git knows the case of ASCII letters only.
        needs_unicode = ignore_case and not query.isascii()
        git = self.with_variables(LC_ALL="C.UTF-8") if needs_unicode else self

        words = ["grep", "--threads=1", "-I", "-n", "-z", *how, "-e", query, top, "--"]
        if path:
            words.append(path)
        if not regex:
            for_s = self.budget.for_walk(for_s)
        found = _Matches(enough)
        with nullcontext() if regex else self.budget.walking():
            _, complete = git.limited_output(
                *words,
                for_s=for_s,
                bytes_max=GREP_BYTES_MAX,
                enough=found.add,
                may_find_nothing=True,
            )
        return found.matches, complete or found.suffice

    def blob(self, oid: str, bytes_max: int) -> bytes:
        """Returns the first ``bytes_max`` bytes of a blob."""
        if oid in self._read_ahead:
            return self._read_ahead[oid][:bytes_max]
        output, complete = self.limited_output("cat-file", "blob", oid, bytes_max=bytes_max)
        if not complete and len(output) < bytes_max:
            raise TooMuch
        return output


class _Matches:
    """Parses the output of ``git grep`` as it arrives."""

    def __init__(self, enough: Callable[[Match], bool]) -> None:
        self.matches: list[Match] = []
        self.suffice = False
        self._enough = enough
        self._unparsed = b""

    def add(self, piece: bytes) -> bool:
        """Returns whether the matches suffice."""
        output = self._unparsed + piece
        at = 0
        while not self.suffice and (found := _MATCH.match(output, at)):
            match = found[1], found[2], found[3]
            self.matches.append(match)
            self.suffice = self._enough(match)
            at = found.end()
        self._unparsed = output[at:]
        return self.suffice


def is_record(commit: bytes) -> bool:
    """Whether a commit holds metadata, such as a comment."""
    headers = commit.partition(b"\n\n")[0]
    return f"\ncommitter {RECORDER} ".encode() in headers


def _entry_of(header: bytes) -> Entry | None:
    """Parses the line with which ``cat-file`` describes an object, or says that it is missing."""
    *words, size = header.decode(errors="replace").split() or [""]
    if not size.isdigit():
        return None
    oid, kind = words
    return Entry(_MODE_OF_TYPE.get(kind, "100644"), oid, int(size), "")


def _in_tree(tree: bytes, name: bytes, object_format: ObjectFormat) -> tuple[str, str]:
    """Returns the mode and the ID of a tree's entry, or empty strings."""
    entry = re.compile(rb"([0-7]+) ([^\0]+)\0(.{%d})" % object_format.oid_bytes, re.DOTALL)
    at = 0
    while found := entry.match(tree, at):
        if found[2] == name:
            return found[1].decode().zfill(len(FOLDER)), found[3].hex()
        at = found.end()
    return "", ""


def _allowing_graph(environment: dict[str, str]) -> dict[str, str]:
    number = int(environment.get("GIT_CONFIG_COUNT", "0"))
    return environment | {
        "GIT_CONFIG_COUNT": str(number + 1),
        f"GIT_CONFIG_KEY_{number}": "core.commitGraph",
        f"GIT_CONFIG_VALUE_{number}": "true",
    }


def literal_pattern(text: str) -> str:
    """Returns a basic regular expression that matches the text.
    Git's ``--fixed-strings`` misreads a backslash before E."""
    return re.sub(r"[\\.*\[^$]", r"\\\g<0>", text)


def is_plain(path: str) -> bool:
    """Whether the path is normalized, as all paths in a tree are.
    Git rejects other paths with errors that look like damage."""
    return not {"", ".", ".."} & set(path.split("/"))


def entries_of(output: bytes) -> list[Entry]:
    """Parses the output of ``ls-tree -z -l``, and drops an incomplete last entry."""
    entries = []
    for row in output.split(b"\0")[:-1]:
        facts, path = row.split(b"\t", 1)
        mode, _, oid, size = facts.decode().split()
        size_bytes = int(size) if size.isdigit() else 0
        entries.append(Entry(mode, oid, size_bytes, text_of(path)))
    return entries


def commits_of(output: bytes) -> list[Commit]:
    """Parses output in ``COMMIT_FORMAT``.
    Git truncates a message at its first NUL, so no field contains a NUL."""
    fields = [decode_field(field) for field in output.split(b"\0")]
    rows = (
        fields[at : at + COMMIT_FIELDS]
        for at in range(0, len(fields) - COMMIT_FIELDS, COMMIT_FIELDS)
    )
    return [
        Commit(
            oid.strip(),
            parents.split(),
            author[:200],
            seconds(written),
            seconds(committed),
            subject.rstrip()[:400],
        )
        for oid, parents, author, written, committed, subject in rows
    ]


def _identity_fields(commit: bytes) -> dict[str, Any]:
    text = decode_field(commit)
    author = identity_in(text, "author")
    committer = identity_in(text, "committer")
    return {"author": author.shown, "written_at": author.at, "committed_at": committer.at}


def seconds(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0


def _failure(command: str, code: int, errors: IO[bytes]) -> Exception:
    errors.seek(0)
    said = errors.read(600).decode(errors="replace").strip()
    if code < 0 or BEYOND_GIT.search(said):
        return TooMuch()
    return Unreadable(said or f"git {command} failed")


def _read(
    git: "subprocess.Popen[bytes]",
    stdin: bytes,
    ends_at: float,
    bytes_max: int,
    enough: Callable[[bytes], bool],
) -> tuple[bytes, bool]:
    assert git.stdin is not None
    assert git.stdout is not None
    with suppress(BrokenPipeError):  # git has exited; its exit code gives the reason
        git.stdin.write(stdin)
    git.stdin.close()

    output = bytearray()
    while (left_s := ends_at - time.monotonic()) > 0:
        readable, _, _ = select.select([git.stdout], [], [], left_s)
        if not readable:
            break
        piece = git.stdout.read(READ_BYTES)
        if not piece:
            return bytes(output), True
        output += piece
        if len(output) > bytes_max or enough(piece):
            break
    return bytes(output[:bytes_max]), False
