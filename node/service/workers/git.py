"""Runs git for one job. Every process has limits on time and output, and exits before the call that
started it returns, unless the worker keeps it for further lookups (``processes.py``).

``git_output.py`` parses what git prints.

Git receives object ids; user input is never passed as an option or a revision. Paths come after
``--``, and are literal.
"""

import fcntl
import os
import re
import select
import shlex
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import (
    AbstractContextManager,
    ExitStack,
    closing,
    contextmanager,
    nullcontext,
    suppress,
)
from copy import copy
from dataclasses import replace
from functools import cached_property
from math import inf
from pathlib import Path
from typing import IO, Any

from dulwich.errors import ObjectFormatException
from dulwich.objects import parse_tree

from node.common.commit_graph import is_sound
from node.protocol.model.object_format import ObjectFormat
from node.service.workers.budget import Budget, reset_limits
from node.service.workers.charsets import text_of, visible
from node.service.workers.git_output import (
    COMMIT_FORMAT,
    FOLDER,
    LINK,
    SUBMODULE,
    Commit,
    Entry,
    Header,
    commits_of,
    entries_of,
    header_of,
    identity_fields,
    is_record,
)
from node.service.workers.jobs import BEYOND_GIT, Job, Limits
from node.service.workers.processes import GitProcess, KeptProcesses, Words
from node.service.workers.revisions import FULL_ID

OUTPUT_BYTES_MAX = 8 * 1024**2
SAMPLED_BYTES_MAX = 100 * 1000**2
"""Nothing is read of a larger file. If it is stored as a delta, git needs the memory for two whole
versions to send the first byte, which may exceed a worker's limit."""
READ_BYTES = 256 * 1024
PIPE_BYTES = 64 * 1024
"""An object of up to this size is always read whole, so that the process can be used again."""
READ_AHEAD_BYTES_MAX = 1024**2
"""``Git.entry`` reads a file of up to this size, because most jobs need it next."""
TREE_BYTES_MAX = 256 * 1024
"""A larger tree is left to ``git ls-tree``, which needs less memory."""
BATCH = 500
"""The number of names in one request to ``git cat-file``. They must fit in a pipe's buffer."""
WORD_LENGTH_MAX = 16 * 1024
"""The maximum length of an argument to git.
A file name in a tree can exceed the system's limit for arguments."""

WALKS = frozenset(("blame", "for-each-ref", "log", "merge-base", "rev-list", "tag"))
"""The commands whose cost grows with the history or the number of refs (``budget.py``)."""

_UNPARSED_AUTHORS = ("", "%aN", "(unknown)")
"""The placeholders that git prints for an author line that lacks a name or an email."""
_MODES = frozenset(("100644", "100755", LINK, FOLDER, SUBMODULE))
_MODE_OF_TYPE = {"commit": SUBMODULE, "tree": FOLDER}


class Absent(Exception):
    """The requested item is not in the repository. The message is shown to the user."""


class TooMuch(Exception):
    """Git took too long, produced too much output, or cannot display the content."""


class Unreadable(Exception):
    """Git failed to read something that should exist. The message comes from git."""


class ObjectReader:
    """Reads many objects through one ``git cat-file --batch``. The caller limits the time."""

    def __init__(self, requests: int, answers: IO[bytes]) -> None:
        self._requests = requests
        self._answers = answers
        self.has_unread_content = False

    def contents(self, *names: str) -> list[bytes | None]:
        """Reads objects; a missing one is ``None``.
        Names must fit in a pipe buffer and lack newlines. Raises ``TooMuch`` for a large object,
        and from then on, because its content would be taken for the next answer."""
        self._request(*names)
        return [self._next() for _ in names]

    def object(self, name: str, bytes_max: int) -> tuple[Header, bytes | None] | None:
        """Reads one object. If it is larger than ``bytes_max``, its content is ``None``, and later
        reads raise ``TooMuch``. Git would have to resolve a whole delta to send its first byte."""
        self._request(name)
        header = self._header()
        if header is None:
            return None
        if header.size <= bytes_max:
            return header, self._content(header.size)
        self.has_unread_content = True
        return header, None

    def objects(self, oids: Sequence[str], bytes_max: int) -> Iterator[tuple[Header, bytes | None]]:
        """Reads objects, while git works ahead. Ends with the first one that is larger than
        ``bytes_max``, whose content is ``None``. Raises ``Unreadable``."""
        if hasattr(fcntl, "F_SETPIPE_SZ"):
            with suppress(OSError):  # the system limits the pipes of a user
                fcntl.fcntl(self._answers, fcntl.F_SETPIPE_SZ, READ_AHEAD_BYTES_MAX)
        step = BATCH // 2
        self._request(*oids[:step])
        self.has_unread_content = True
        for at, oid in enumerate(oids):
            if not at % step:
                self._write(oids[at + step : at + 2 * step])
            header = self._header()
            if header is None:
                raise Unreadable(f"missing object {oid}")
            if header.size > bytes_max:
                yield header, None
                return
            yield header, self._content(header.size)
        self.has_unread_content = False

    def headers(self, names: Sequence[str]) -> list[Header | None]:
        """Looks up objects, if the process is ``git cat-file --batch-check``."""
        self._request(*names)
        return [self._header() for _ in names]

    def _request(self, *names: str) -> None:
        if self.has_unread_content:
            raise TooMuch
        self._write(names)

    def _write(self, names: Sequence[str]) -> None:
        with suppress(BrokenPipeError):
            os.write(self._requests, "".join(f"{name}\n" for name in names).encode())

    def _next(self) -> bytes | None:
        header = self._header()
        if header is None:
            return None
        if header.size > OUTPUT_BYTES_MAX:
            self.has_unread_content = True
            raise TooMuch
        return self._content(header.size)

    def _header(self) -> Header | None:
        line = self._answers.readline()
        if not line:
            raise EOFError
        return header_of(line)

    def _content(self, size: int) -> bytes:
        content = self._answers.read(size)
        if not self._answers.read(1):
            raise EOFError
        return content


class Git:
    """Runs git in one repository.
    ``advice`` is a git command with which the user can view the same content in a clone."""

    def __init__(
        self, folder: str, budget: Budget | None = None, kept: KeptProcesses | None = None
    ) -> None:
        self.budget = budget or Budget(Limits())
        self.advice = "git log"
        self.exit_code = 0
        """The exit code of the last command."""
        self.reads_graph = False
        self._folder = folder
        self._work_tree: Path | None = None
        self._read_ahead: dict[str, bytes] = {}
        self._kept = kept
        self._started: dict[Words, GitProcess] = {}
        self._environment = {**os.environ, "GIT_DIR": folder, "GIT_LITERAL_PATHSPECS": "1"}

    @cached_property
    def object_format(self) -> ObjectFormat:
        """Raises ``Unreadable``."""
        return ObjectFormat.in_config(self._file("config", "configuration"))

    @cached_property
    def head(self) -> str:
        """The full name of the default branch. Raises ``Unreadable``."""
        return text_of(self._file("HEAD", "HEAD")).removeprefix("ref:").strip()

    def _file(self, name: str, described: str) -> bytes:
        try:
            return Path(self._folder, name).read_bytes()
        except OSError as error:
            raise Unreadable(
                f"not a git repository: its {described} cannot be read: {error.strerror}"
            ) from error

    def with_variables(self, **variables: str) -> Git:
        twin = copy(self)
        twin._environment = self._environment | variables
        twin._kept = None
        twin._started = {}
        return twin

    def in_work_tree(self, git_dir: Path, work_tree: Path) -> Git:
        twin = self.with_variables(GIT_DIR=str(git_dir), GIT_WORK_TREE=str(work_tree))
        twin._work_tree = work_tree
        return twin

    def with_graph[T](self, show: Callable[[], T]) -> T:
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
        for_s: float = inf,
        bytes_max: int = OUTPUT_BYTES_MAX,
        stdin: bytes = b"",
        may_find_nothing: bool = False,
    ) -> bytes:
        """Returns all of git's output. Raises ``TooMuch``, ``Unreadable``."""
        output, complete = self.limited_output(
            *words, for_s=for_s, bytes_max=bytes_max, stdin=stdin, may_find_nothing=may_find_nothing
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
        with (
            self.budget.walking() if words[0] in WALKS else nullcontext(),
            closing(self._take(words)) as git,
            self.budget.running(git.pid) as left_s,
        ):
            ends_at = time.monotonic() + min(left_s, for_s)
            output, complete = _read(git, stdin, ends_at, bytes_max, enough)
            code = git.wait() if complete else 0
            if code == -signal.SIGXCPU:
                return output, False
            self.exit_code = code
            if code and not (code == 1 and may_find_nothing):
                raise _failure(git, code)
        return output, complete

    @contextmanager
    def ahead(self, *commands: Words, walks: bool = False) -> Iterator[None]:
        """Starts commands whose output the block will read, so that they run beside its other work.
        They must only read. An anonymous caller's job runs its commands one at a time."""
        with ExitStack() as processes:
            for words in commands if self.budget.limits.signed_in else ():
                git = processes.enter_context(closing(self._start(words)))
                self.budget.limit(git.pid, walks=walks or words[0] in WALKS)
                self._started[words] = git
                processes.callback(self._started.pop, words, None)
            yield

    def reader(self) -> AbstractContextManager[ObjectReader]:
        """Raises ``TooMuch``, ``Unreadable``."""
        return self._cat_file("--batch")

    @contextmanager
    def _cat_file(self, mode: str) -> Iterator[ObjectReader]:
        words = "cat-file", mode
        kept = self._kept
        git = (kept and kept.take(words)) or self._start(words)
        began_at = time.monotonic()
        is_kept = False
        try:
            with (
                self.budget.running(git.pid),
                open(git.stdout.fileno(), "rb", PIPE_BYTES, closefd=False) as answers,
            ):
                reader = ObjectReader(git.stdin.fileno(), answers)
                yield reader
            git.used_s += time.monotonic() - began_at
            if kept is not None and not reader.has_unread_content:
                reset_limits(git.pid)
                is_kept = kept.keep(git)
        except EOFError:
            raise _failure(git, git.wait()) from None
        finally:
            if not is_kept:
                git.close()

    def _take(self, words: Words) -> GitProcess:
        """Returns the process that ``ahead`` has started, or a new one."""
        return self._started.pop(words) if words in self._started else self._start(words)

    def _start(self, words: Words) -> GitProcess:
        if max(map(len, words)) > WORD_LENGTH_MAX:
            raise TooMuch
        # A kept process may later serve a write, so cat-file never gets the graph.
        gets_graph = self.reads_graph and words[0] != "cat-file"
        environment = _allowing_graph(self._environment) if gets_graph else self._environment
        return GitProcess(words, environment, self._work_tree)

    # ------------------------------------------------------------ queries that many jobs share

    def object(self, oid: str, word: str) -> Entry:
        """Looks up an object by id. A commit has the mode ``SUBMODULE``, as in a tree.
        Raises ``Absent``."""
        found = None
        if oid and not self.abbreviates_record(oid):
            with self.reader() as reader:
                found, _ = reader.object(f"{oid}^{{}}", PIPE_BYTES) or (None, None)
        if found is None:
            if oid not in ("", word.lower()):
                # A ref points to the object, so it should exist.
                raise Unreadable(f"missing object {oid}")
            raise Absent(f"There is no branch, tag or commit {visible(word)}.")
        return Entry(_MODE_OF_TYPE.get(found.kind, "100644"), found.oid, found.size, "")

    def headers(self, names: Sequence[str]) -> list[Header | None]:
        """Looks up objects without reading their content. A missing one is ``None``."""
        if not names:
            return []
        with self._cat_file("--batch-check") as reader:
            return [header for batch in batches(names) for header in reader.headers(batch)]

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
        top = self.object(job.oid, job.rev)
        commit = top.oid if top.mode == SUBMODULE else ""
        if not job.path:
            root = Entry(FOLDER, commit, 0, "") if commit else top
            return commit, root
        entry = self.entry(top.oid, job.path) if is_plain(job.path) and not top.is_file else None
        if entry is None:
            raise Absent(f"Path {visible(job.path)} does not exist in {visible(job.rev)}.")
        return commit, entry

    def entry(self, top: str, path: str) -> Entry | None:
        """Returns the entry at a plain path of a commit or tree."""
        rows = self._rows(top, path.rpartition("/")[0], only=path)
        if rows is None:
            return next(iter(self.entries(top, "--", path)), None)
        if not rows or not rows[0].is_file:
            return next(iter(rows), None)
        with self.reader() as reader:
            found = reader.object(rows[0].oid, READ_AHEAD_BYTES_MAX)
        if found is None:
            return rows[0]
        file, content = found
        if content is not None:
            self._read_ahead = {file.oid: content}
        return replace(rows[0], size=file.size)

    def children(
        self, top: str, folder: str, bytes_max: int = OUTPUT_BYTES_MAX
    ) -> tuple[list[Entry], bool]:
        """Returns the entries of a folder, and whether they are complete. They are not if git has
        run out of time, or its listing exceeds ``bytes_max``."""
        rows = self._rows(top, folder)
        if rows is None:
            pathspec = ("--", f"{folder}/") if folder else ()
            words = ("ls-tree", "-z", "-l", top, *pathspec)
            output, complete = self.limited_output(*words, bytes_max=bytes_max)
            return entries_of(output), complete
        files = self.headers([row.oid for row in rows if row.is_file])
        sizes = {file.oid: file.size for file in files if file}
        return [
            Entry(row.mode, row.oid, sizes.get(row.oid, 0) if row.is_file else 0, row.path)
            for row in rows
        ], True

    def _rows(self, top: str, folder: str, only: str = "") -> list[Entry] | None:
        """Returns a folder's entries without sizes, or ``only`` the one at this path. Returns
        ``None`` for anything but a small, ordinary tree. That is left to ``git ls-tree``, which
        also tells an absent folder from a lost object."""
        if not folder.isprintable() or len(folder) >= select.PIPE_BUF // 8:
            return None
        prefix = folder and f"{folder}/"
        with self.reader() as reader:
            tree, content = reader.object(f"{top}:{prefix}", TREE_BYTES_MAX) or (None, None)
        if tree is None or tree.kind != "tree" or content is None:
            return None
        try:
            listed = parse_tree(content, ObjectFormat.of(tree.oid).oid_bytes)
            named = ((prefix + text_of(name), mode, oid) for name, mode, oid in listed)
            rows = [
                Entry(f"{mode:06o}", oid.decode(), 0, path)
                for path, mode, oid in named
                if only in ("", path)
            ]
        except ObjectFormatException:
            return None
        return rows if all(row.mode in _MODES for row in rows) else None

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
            parsed = {oid: identity_fields(reader.contents(oid)[0] or b"") for oid in oids}
        return [replace(commit, **parsed.get(commit.oid, {})) for commit in commits]

    def blob(self, oid: str, bytes_max: int) -> bytes:
        """Returns the first ``bytes_max`` bytes of a blob."""
        if oid in self._read_ahead:
            return self._read_ahead[oid][:bytes_max]
        with self.reader() as reader:
            file, content = reader.object(oid, READ_AHEAD_BYTES_MAX) or (None, None)
        if file is None or file.kind != "blob":
            raise Unreadable(f"missing object {oid}")
        if content is not None:
            return content[:bytes_max]
        output, complete = self.limited_output("cat-file", "blob", oid, bytes_max=bytes_max)
        if not complete and len(output) < bytes_max:
            raise TooMuch
        return output

    def sample(self, entry: Entry, bytes_max: int) -> bytes | None:
        """Returns the beginning of a file of any size, or ``None`` if it is too large to look
        into. A smaller file can be so too, if it is a delta of a huge one."""
        if entry.size > SAMPLED_BYTES_MAX:
            return None
        try:
            return self.blob(entry.oid, bytes_max)
        except TooMuch:
            if entry.size <= bytes_max:
                raise
            return None


def batches(names: Sequence[str]) -> Iterator[Sequence[str]]:
    return (names[at : at + BATCH] for at in range(0, len(names), BATCH))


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


def _failure(git: GitProcess, code: int) -> Exception:
    if code == -signal.SIGBUS:  # git maps packs into memory
        return Unreadable("a pack was truncated, or the disk cannot read it")
    said = git.errors
    if code < 0 or BEYOND_GIT.search(said):
        return TooMuch()
    return Unreadable(said or f"git {git.words[0]} failed")


def _read(
    git: GitProcess,
    stdin: bytes,
    ends_at: float,
    bytes_max: int,
    enough: Callable[[bytes], bool],
) -> tuple[bytes, bool]:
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
