"""Shows suggestions as diffs, and commits them. Both take the same edit of the same lines."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from difflib import SequenceMatcher
from functools import cache, partial
from importlib import import_module
from math import inf
from time import process_time
from typing import Literal

from node.records.pulls.commits import CommitOptions
from node.records.pulls.suggestions import Applied, Chosen, Lines, Suggestion, digest_of, lines_of
from node.service.workers.git import Git, Unreadable, is_plain
from node.service.workers.git_output import LINK, Entry
from node.service.workers.html.diffs.words import marked
from node.service.workers.html.highlighting import OutOfTime, in_time
from node.service.workers.html.rows import Row, row_html
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects.builder import Builder, TreeEditor
from node.service.workers.objects.calls import Authored, Refused
from node.service.workers.objects.checkout import check_content
from node.service.workers.objects.lookup import types_of
from node.service.workers.objects.operations import PACK_BYTES_MAX
from node.service.workers.objects.text_files import BYTE_ORDER_MARK, Edit, TextFile, edited
from node.service.workers.pulls import lines as anchors
from node.service.workers.pulls.jobs import PullResult, ShownSuggestion

FILE_BYTES_MAX = 4 * 1024**2
SHOWN_BYTES_MAX = 256 * 1024
"""The room for the diffs of one page. The smallest get it first."""
SHOWN_LINES_MAX = 1000
"""A suggestion that replaces or has more lines than this gets no diff."""
SHOWN_S_MAX = 1.0
"""The time for the diffs of one page. Any reader can write lines that are slow to compare."""

_POINTER = b"version https://git-lfs.github.com/spec/"


def shown(git: Git, suggestions: Sequence[Suggestion]) -> PullResult:
    """A suggestion has no diff if its commit is gone, or if there is no room or time."""
    present = types_of(git, {each.lines.commit for each in suggestions})
    file_of = cache(partial(_text_file, git))
    found = {}
    left_bytes = SHOWN_BYTES_MAX
    cache_s = inf
    ends_at = process_time() + SHOWN_S_MAX
    for each in sorted(filter(_is_short, suggestions), key=_size):
        lines = each.lines
        if left_bytes < 0 or process_time() > ends_at:
            break
        if present.get(lines.commit) != "commit":
            continue
        html = ""
        obstacle = ""
        try:
            file = file_of(lines.commit, lines.path)
            edit = _edit(lines.first, lines.last, each.text)
            with in_time(SHOWN_S_MAX):
                html = _html(_old_lines(file, lines), edit)
                file.check(edit)
        except OutOfTime:
            cache_s = PARTIAL_CACHE_S
            break
        except Refused as refused:
            obstacle = str(refused)
        except Unreadable:  # a collection can remove a commit's files before the commit
            continue
        left_bytes -= len(html)
        found[each] = ShownSuggestion(html if left_bytes >= 0 else "", obstacle)
    diffs = tuple(found.get(each, ShownSuggestion()) for each in suggestions)
    return PullResult(suggestions=diffs, cache_s=cache_s)


def quoted(git: Git, lines: Lines) -> str:
    """Returns the text with which a suggestion would change nothing. Raises ``Refused``."""
    with _naming(lines.path):
        old = _old_lines(_text_file(git, lines.commit, lines.path), lines)
        for number, line in enumerate(old, lines.first):
            if "\r" in line:  # a comment would take it for the end of a line
                raise Refused(f"line {number} contains a carriage return")
    return "".join(f"{line}\n" for line in old)


def commit(
    git: Git, fork: str, head: str, chosen: Sequence[Chosen], options: CommitOptions
) -> Applied:
    """Returns a child of ``head`` with all of the suggestions. Raises ``Refused``."""
    builder = Builder(git, options.committer.name, options.committer.email)
    files = {}
    for path, edits in _edits(git, fork, head, chosen).items():
        with _naming(path):
            entry, content = _read(git, head, path)
            changed = edited(content, edits)
        if changed != content:
            check_content(git, path, int(entry.mode, 8), changed)
            files[path] = int(entry.mode, 8), builder.blob(changed)
    if not files:
        raise Refused("the branch already has the suggested text")

    with git.reader() as reader:
        editor = TreeEditor(git, reader, head)
        for path, (mode, oid) in files.items():
            editor.put(path, mode, oid)
    message = "\n\n".join(filter(None, (options.title, options.message))) + "\n"
    made = builder.commit(editor.write(builder), [head], Authored(message=message))
    pack = builder.pack()
    if len(pack) > PACK_BYTES_MAX:
        raise Refused(
            f"the changed files exceed {PACK_BYTES_MAX >> 20} MiB: select fewer suggestions"
        )
    return Applied(made.oid, pack)


def _edits(git: Git, fork: str, head: str, chosen: Sequence[Chosen]) -> dict[str, list[Edit]]:
    """Follows each suggestion to ``head``, where its lines must be as they were."""
    file_of = cache(partial(_text_file, git))
    places = anchors.followed(git, fork, head, [each.anchor for each in chosen])
    edits = defaultdict[str, list[Edit]](list)
    for each, moved in zip(chosen, places, strict=True):
        before = lines_of(each.anchor)
        assert before is not None, "the service has checked the side"
        path = before.path
        with _naming(path):
            outdated = Refused(f"{_words_for(before)} changed since the suggestion was made")
            if moved is None:
                raise outdated
            now = Lines(head, path, moved.start_line or moved.line, moved.line)
            old_lines = _old_lines(file_of(before.commit, path), before)
            if _old_lines(file_of(head, path), now) != old_lines:
                raise outdated
            edits[path].append(_edit(now.first, now.last, _text_of(each)))
    return edits


def _words_for(lines: Lines) -> str:
    if lines.first == lines.last:
        return f"line {lines.last} has"
    return f"lines {lines.first} to {lines.last} have"


def _text_of(chosen: Chosen) -> str:
    markdown = import_module("node.service.workers.html.markup.markdown")
    _, texts = markdown.comment_to_html(chosen.body)
    for text in texts:
        if digest_of(text) == chosen.digest:
            return str(text)
    raise Refused("the comment was edited after you had opened the page, so read it again")


def _edit(first: int, last: int, text: str) -> Edit:
    """A text that was copied from the beginning of a file may have its byte order mark."""
    text = text.removeprefix(BYTE_ORDER_MARK)
    return Edit(first, last, text.removesuffix("\n").split("\n") if text else [])


def _old_lines(file: TextFile, lines: Lines) -> list[str]:
    if not 0 < lines.first <= lines.last <= len(file.lines):
        raise Refused(f"it has no lines {lines.first} to {lines.last}")
    return file.lines[lines.first - 1 : lines.last]


def _text_file(git: Git, commit: str, path: str) -> TextFile:
    return TextFile(_read(git, commit, path)[1])


def _read(git: Git, commit: str, path: str) -> tuple[Entry, bytes]:
    entry = git.entry(commit, path) if is_plain(path) else None
    if entry is None or not entry.is_file or entry.mode == LINK:
        raise Refused("it is not an ordinary file")
    content = git.blob(entry.oid, FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise Refused(f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
    if content.startswith(_POINTER):
        raise Refused("its content is in Git LFS")
    return entry, content


@contextmanager
def _naming(path: str) -> Iterator[None]:
    try:
        yield
    except Refused as refused:
        raise Refused(f"{path} cannot be changed here, because {refused}") from None


def _is_short(suggestion: Suggestion) -> bool:
    replaced = suggestion.lines.last - suggestion.lines.first + 1
    return max(replaced, suggestion.text.count("\n")) <= SHOWN_LINES_MAX


def _size(suggestion: Suggestion) -> int:
    return suggestion.lines.last - suggestion.lines.first + len(suggestion.text)


def _html(old: Sequence[str], edit: Edit) -> str:
    rows = list(_rows(old, edit))
    # ``marked`` hides this character at the beginning of a line, where a file may have one.
    texts = [row.text.replace(BYTE_ORDER_MARK, r"\ufeff") for row in rows]
    signs = "".join(row.sign for row in rows)
    return "".join(map(row_html, rows, marked(signs, texts), strict=True))


def _rows(old: Sequence[str], edit: Edit) -> Iterator[Row]:
    first = edit.first
    matcher = SequenceMatcher(None, old, edit.lines)
    for kind, old_from, old_to, new_from, new_to in matcher.get_opcodes():
        sign: Literal[" ", "+"] = " "
        if kind != "equal":
            sign = "+"
            yield from (Row("-", first + at, 0, old[at]) for at in range(old_from, old_to))
        for at in range(new_from, new_to):
            old_number = first + old_from + at - new_from if kind == "equal" else 0
            yield Row(sign, old_number, first + at, edit.lines[at])
