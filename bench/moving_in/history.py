"""Fills a real Gitea with years of pull requests. Its API would need hours for that, so the commits
come from ``git fast-import``, and the rows go straight into its database.

Of 20 pull requests, 17 were squashed, two were closed and one is open. Each has two commits. Half
have a comment, 14 have an approval, and six have a review with two comments on lines.
"""

import shutil
import sqlite3
import tempfile
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from tests.support.cluster.gitea import Gitea
from tests.support.cluster.harness import git

OWNER = "acme"
NAME = "web"
FILES = 200
LINES = 60
BEGAN_AT = 1_500_000_000
TEXT = "This paragraph stands for what people write about a change. " * 4

_ACCOUNT = 1
_APPROVAL = 1
_REMARK = 2
_EVENTS = {"comment": 0, "line": 21, "review": 22, "merge": 28}
_MERGEABLE = 2


@dataclass(frozen=True, slots=True)
class _Pull:
    number: int

    @property
    def is_open(self) -> bool:
        return self.number % 20 == 7

    @property
    def is_merged(self) -> bool:
        return not self.is_open and self.number % 10 != 3

    @property
    def at(self) -> int:
        return BEGAN_AT + 3600 * self.number

    @property
    def path(self) -> str:
        return _path(self.number % FILES)


def fill(program: str, folder: Path, count: int) -> None:
    """Creates a server in ``folder``, with ``count`` pull requests in one public repository."""
    pulls = [_Pull(number) for number in range(1, count + 1)]
    server = Gitea(program, folder, "", admin=True)
    with tempfile.TemporaryDirectory() as scratch:
        bare = Path(scratch, "bare.git")
        commits = _commits(bare, pulls)
        server.start()
        try:
            server.call("POST", "/orgs", {"username": OWNER})
            server.adopt(f"{OWNER}/{NAME}", bare)
            server.call("PATCH", f"/repos/{OWNER}/{NAME}", {"private": False})
        finally:
            server.stop()
        shutil.rmtree(bare)
    with closing(sqlite3.connect(folder / "data/gitea.db")) as database, database:
        for pull in pulls:
            _insert_pull(database, pull, *commits[pull])
        _insert(database, "issue_index", group_id=1, max_index=count)
        # Without statistics, SQLite chooses by the order in which Gitea has created its indexes.
        # That is random, and some servers then read all comments for each review.
        database.execute("ANALYZE")


def _path(file: int) -> str:
    return f"src/part{file % 10}/file{file}.py"


def _commits(bare: Path, pulls: list[_Pull]) -> dict[_Pull, tuple[str, str, str]]:
    """Returns the base, the head and the merge of each pull request."""

    def commit(ref: str, mark: int, at: int, parent: int, files: dict[str, str]) -> str:
        changes = (f"M 644 inline {path}\ndata {len(text)}\n{text}" for path, text in files.items())
        return (
            f"commit {ref}\nmark :{mark}\ncommitter Ada <ada@example.org> {at} +0000\n"
            f"data 4\nWork\n{f'from :{parent}\n' if parent else ''}{''.join(changes)}"
        )

    rest = "".join(f"line_{line} = {line}\n" for line in range(LINES))
    files = {_path(file): f"# {file}\n{rest}" for file in range(FILES)}
    stream = [commit("refs/heads/main", 1, BEGAN_AT, 0, files)]
    marks = {}
    main = 1
    for pull in pulls:
        first, head, merge = (3 * pull.number + step for step in range(3))
        draft = {pull.path: f"# draft {pull.number}\n{rest}"}
        final = {pull.path: f"# change {pull.number}\n{rest}"}
        stream.append(commit("refs/scratch", first, pull.at - 2, main, draft))
        stream.append(commit("refs/scratch", head, pull.at - 1, first, final))
        marks[pull] = main, head, merge
        if pull.is_merged:
            stream.append(commit("refs/heads/main", merge, pull.at + 600, main, final))
            main = merge

    git("init", "--quiet", "--bare", "--initial-branch=main", str(bare), cwd=bare.parent)
    listed = bare.with_name("marks")
    git("fast-import", f"--export-marks={listed}", cwd=bare, stdin="".join(stream).encode())
    oids = {int(mark[1:]): oid for mark, oid in map(str.split, listed.read_text().splitlines())}
    commits = {
        pull: (oids[base], oids[head], oids.get(merge, ""))
        for pull, (base, head, merge) in marks.items()
    }
    refs = [f"{commits[pull][1]} refs/pull/{pull.number}/head\n" for pull in pulls]
    opened = (pull for pull in pulls if pull.is_open)
    refs += (f"{commits[pull][1]} refs/heads/topic-{pull.number}\n" for pull in opened)
    (bare / "packed-refs").write_text("".join(refs))
    git("update-ref", "-d", "refs/scratch", cwd=bare)
    git("gc", "--quiet", cwd=bare)
    return commits


def _insert_pull(
    database: sqlite3.Connection, pull: _Pull, base: str, head: str, merge: str
) -> None:
    number = pull.number
    times = {"created_unix": pull.at, "updated_unix": pull.at + 600}
    has_comment = number % 2 == 0
    has_lines = number % 10 < 3
    issue = _insert(
        database,
        "issue",
        repo_id=1,
        index=number,
        poster_id=_ACCOUNT,
        name=f"Change {number}",
        content=TEXT,
        is_pull=True,
        is_closed=not pull.is_open,
        num_comments=has_comment + 2 * has_lines,
        closed_unix=0 if pull.is_open else pull.at + 600,
        **times,
    )
    _insert(
        database,
        "pull_request",
        type=0,
        status=_MERGEABLE,
        issue_id=issue,
        index=number,
        head_repo_id=1,
        base_repo_id=1,
        head_branch=f"topic-{number}",
        base_branch="main",
        merge_base=base,
        has_merged=pull.is_merged,
        merged_commit_id=merge,
        merger_id=_ACCOUNT if merge else 0,
        merged_unix=pull.at + 600,
    )
    said = {"issue_id": issue, "created_unix": pull.at + 60, "updated_unix": pull.at + 60}

    def event(kind: str, **fields: object) -> None:
        _insert(database, "comment", type=_EVENTS[kind], poster_id=_ACCOUNT, **said, **fields)

    def review(kind: int, text: str) -> int:
        fields = {"reviewer_id": _ACCOUNT, "commit_id": head, "content": text}
        return _insert(database, "review", type=kind, **fields, **said)

    if has_comment:
        event("comment", content=TEXT)
    if has_lines:
        remark = review(_REMARK, TEXT)
        patch = f"+++ b/{pull.path}\n@@ -1 +1 @@\n-# before\n+# change {number}"
        for line in (1, -1):
            place = {"tree_path": pull.path, "line": line, "commit_sha": head, "patch": patch}
            event("line", review_id=remark, content=TEXT, **place)
        event("review", review_id=remark, content=TEXT)
    if number % 10 not in (3, 7, 9):
        event("review", review_id=review(_APPROVAL, ""), content="")
    if merge:
        event("merge", content="")


def _insert(database: sqlite3.Connection, table: str, **fields: object) -> int:
    columns = ", ".join(f'"{name}"' for name in fields)
    statement = f"INSERT INTO {table} ({columns}) VALUES ({', '.join('?' * len(fields))})"
    return database.execute(statement, tuple(fields.values())).lastrowid or 0
