"""The repositories, their text as plain files, and generated queries with git grep's answers."""

import os
import random
import re
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from node.service.workers.charsets import is_binary, wide_charset
from node.service.workers.searchable import SEARCHED_BYTES_MAX

OWNER = "bench"
FILES_MAX = 2000
"""A query that matches more files is replaced, because listing them all takes too long."""
AT_ONCE = 20

_WORD = re.compile(r"[A-Za-z][A-Za-z0-9]{7,30}")
_PLAIN = re.compile(rb"[ -~]{24,200}")


@dataclass
class Query:
    text: str
    """As the search takes it."""
    expression: str
    """As ``git grep -P`` takes it."""
    suffix: str = ""
    word: str = ""
    """Is set if the query is one whole word, which Gitea can search for."""
    lines: list[tuple[str, int]] = field(default_factory=list)
    """The expected lines, each with its path below the folder of checkouts."""

    @property
    def files(self) -> int:
        return len({path for path, _ in self.lines})


def repositories(corpus: Path) -> dict[str, Path]:
    return {path.name.removesuffix(".git"): path for path in sorted(corpus.iterdir())}


def check_out(corpus: Path, checkouts: Path) -> dict[str, int]:
    """Writes the files that the search reads, so that the other programs get the same text.
    Returns their size, and the counts that the search should report."""
    counts = dict.fromkeys(("text_bytes", "files", "binary", "too_large"), 0)
    for name, repository in repositories(corpus).items():
        for path, content in _files_of(repository):
            if content is None or is_binary(content):
                counts["binary" if content else "too_large"] += 1
                continue
            if charset := wide_charset(content):
                content = content.decode(charset, "replace").encode()
            file = checkouts / name / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
            counts["text_bytes"] += len(content)
            counts["files"] += 1
    return counts


def _files_of(repository: Path) -> Iterator[tuple[str, bytes | None]]:
    git = ["git", "-C", str(repository)]
    listing = subprocess.check_output([*git, "ls-tree", "-rlz", "HEAD"])
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([*git, "cat-file", "--batch"], **pipes) as reader:
        for row in listing.split(b"\0")[:-1]:
            about, path = row.split(b"\t", 1)
            mode, _, oid, size = about.split()
            if not mode.startswith(b"100"):
                continue
            if int(size) > SEARCHED_BYTES_MAX:
                yield os.fsdecode(path), None
                continue
            os.write(reader.stdin.fileno(), oid + b"\n")
            reader.stdout.readline()
            yield os.fsdecode(path), reader.stdout.read(int(size) + 1)[:-1]


def generate(checkouts: Path, count: int) -> list[Query]:
    """Makes queries of five kinds from random lines, and has git grep answer them."""
    draw = random.Random(1)
    files = sorted(path for path in checkouts.rglob("*") if path.is_file())
    kinds = _word, _substring, _exact_case, _expression, _in_path
    queries = list[Query]()
    while len(queries) < count:
        batch = list[Query]()
        while len(batch) < AT_ONCE:
            file = draw.choice(files)
            lines = file.read_bytes().splitlines()[30:]  # a license would match every file
            line = draw.choice(lines).strip() if lines else b""
            if _PLAIN.fullmatch(line) and len(_WORD.findall(line.decode())) >= 2:
                batch.append(kinds[len(batch) % len(kinds)](draw, line.decode(), file))
        _answer(checkouts, batch)
        queries += [query for query in batch if query.files <= FILES_MAX]
    return queries[:count]


def _word(draw: random.Random, line: str, file: Path) -> Query:
    word = max(_WORD.findall(line), key=len)
    return Query(word, f"(?i){word}", word=word if word in re.findall(r"[\w.]+", line) else "")


def _substring(draw: random.Random, line: str, file: Path) -> Query:
    start = draw.randrange(len(line) - 16)
    text = line[start : start + draw.randint(10, 24)]
    return Query(_quoted(text), f"(?i){re.escape(text)}")


def _exact_case(draw: random.Random, line: str, file: Path) -> Query:
    text = line[2:18]
    return Query(f"{_quoted(text)} case:yes", re.escape(text))


def _expression(draw: random.Random, line: str, file: Path) -> Query:
    first, second, *_ = _WORD.findall(line)
    forms = (
        f"{first}.*{second}",
        rf"\b{first[:-2]}[a-z0-9]+.*({second}|nowhere)",
        rf"{first}\w*\W.*{second}s?",
    )
    expression = draw.choice(forms)
    return Query(f"/{expression}/", f"(?i){expression}")


def _in_path(draw: random.Random, line: str, file: Path) -> Query:
    word = max(_WORD.findall(line), key=len)[1:]
    suffix = file.suffix.lower() if file.suffix[1:].isalnum() else ".c"
    return Query(f"{word} path:*{suffix}", f"(?i){word}", suffix)


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _answer(checkouts: Path, queries: Sequence[Query]) -> None:
    """Opening the files takes most of git's time. So one run collects the lines that match any of
    the queries, and each query then gets a run on those lines."""
    found = [row.split(b"\0", 2) for row in _grep(checkouts, [each.expression for each in queries])]
    (checkouts.parent / "lines").write_bytes(b"".join(text + b"\n" for _, _, text in found))
    for query in queries:
        for row in _grep(checkouts.parent, [query.expression], "lines"):
            path, number, _ = found[int(row.split(b"\0")[1]) - 1]
            if path.lower().endswith(query.suffix.encode()):
                query.lines.append((path.decode(errors="replace"), int(number)))


def _grep(folder: Path, expressions: Sequence[str], *paths: str) -> list[bytes]:
    patterns = (word for expression in expressions for word in ("-e", expression))
    command = ["git", "grep", "--no-index", "-anzP", *patterns, "--", *paths]
    environment = {**os.environ, "LC_ALL": "C"}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, check=False)
    assert done.returncode in (0, 1), done.stderr
    return done.stdout.split(b"\n")[:-1]
