"""Builds the commit for a change from the browser.

The person has seen the commit ``base_oid``, and the new one is built on ``oid``. Only the
difference from what was seen is applied, so whatever others have changed since then stays. If that
is not possible, nothing is built.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass

from node.protocol.model.lfs import SIZES, file_named_by
from node.records.pulls.suggestions import Applied
from node.service.workers.charsets import text_of
from node.service.workers.editing import texts
from node.service.workers.editing.jobs import (
    TEXT_BYTES_MAX,
    Add,
    Conflict,
    Delete,
    EditJob,
    NewFile,
    Save,
)
from node.service.workers.editing.path_rules import PathRules, path_rules, rules_for
from node.service.workers.editing.typed_files import TypedFile, lines_in
from node.service.workers.git import Git, is_plain
from node.service.workers.git_output import LINK, SUBMODULE, Entry
from node.service.workers.objects.builder import Builder, TreeEditor, check_path
from node.service.workers.objects.calls import Authored, Refused
from node.service.workers.objects.checkout import check_content

_RESOLVE = (
    f"Both versions are now in the text, between {texts.FIRST_MARKER} and {texts.LAST_MARKER}. "
    "Keep what is right, and remove the marks."
)
_ORDINARY = 0o100644
_READ_BY_GIT = (".gitattributes", ".gitmodules")
_READ_BY_GIT_BYTES_MAX = 8 * 1024**2


@dataclass(slots=True, eq=False)
class Conflicting(Exception):
    conflict: Conflict


def commit(git: Git, job: EditJob) -> Applied:
    """Raises ``Refused`` and ``Conflicting``."""
    assert job.author is not None
    assert job.change is not None
    builder = Builder(git, job.author.name, job.author.email)
    change = _Change(git, job, builder)
    match job.change:
        case Save(path, text, restores):
            change.save(path, text, restores=restores)
        case Delete():
            change.delete()
        case Add(files):
            change.add(files)

    with git.reader() if job.oid else nullcontext() as reader:
        editor = TreeEditor(git, reader, job.oid)
        for path in change.deleted:
            editor.delete(path)
        for path, (mode, oid) in change.written.items():
            editor.put(path, mode, oid)
    parents = [job.oid] if job.oid else []
    made = builder.commit(editor.write(builder), parents, Authored(message=job.message))
    return Applied(made.oid, builder.pack())


def file_at(git: Git, commit: str, path: str) -> Entry | None:
    """Raises ``Refused`` if something else is there."""
    entry = git.entry(commit, path) if commit and is_plain(path) else None
    if entry and entry.is_folder:
        raise Refused(f"{path} is a folder")
    if entry and entry.mode == SUBMODULE:
        raise Refused(f"{path} is a submodule: change it with git")
    return entry


def check_typed_path(path: str) -> None:
    if not path or path.endswith("/"):
        raise Refused("the file needs a name")
    if "\\" in path:
        raise Refused("a path must not contain \\: put / between folders")
    check_path(path)


@contextmanager
def saving(path: str) -> Iterator[None]:
    try:
        yield
    except Refused as refused:
        raise Refused(f"{path} cannot be saved, because {refused}") from None


class _Change:
    """Collects the entries that differ from the parent."""

    def __init__(self, git: Git, job: EditJob, builder: Builder) -> None:
        self._git = git
        self._job = job
        self._builder = builder
        self.deleted: list[str] = []
        self.written: dict[str, tuple[int, str]] = {}

    def save(self, path: str, text: str | None, *, restores: bool) -> None:
        check_typed_path(path)
        seen, now = self._versions(self._job.path)
        if seen is None and text is not None:
            return self._create(path, text)
        now = now or (seen and self._renamed(seen))
        if seen is None or now is None:
            reason = f"{self._job.path} has been deleted meanwhile"
            if text is None:
                raise Refused(reason)
            if restores:
                return self._create(path, text, seen)
            advice = "Send your text again to bring it back."
            raise Conflicting(Conflict(reason, advice, is_deleted=True))
        if path == seen.path:
            path = now.path
        elif now.path not in (seen.path, path):
            reason = f"{seen.path} has been renamed to {now.path} meanwhile"
            raise Refused(f"{reason}: enter one of these two names")

        oid = now.oid
        mode = int(now.mode, 8)
        if text is not None:
            with saving(path):
                content = self._retyped(seen, now, text)
            self._check_typed(path, mode, content, is_new=path != now.path)
            oid = self._builder.blob(content)
        if path != now.path:
            self._check_move(now, path, has_text=text is not None)
            self.deleted.append(now.path)
        elif oid == now.oid:
            raise Refused(f"nothing would change: {path} has this content already")
        self.written[path] = mode, oid

    def delete(self) -> None:
        path = self._job.path
        seen, now = self._versions(path)
        if now is None:
            raise Refused(f"{path} has been deleted or renamed already")
        if now != seen:
            advice = "Check its content before you delete it."
            raise Conflicting(Conflict(f"{path} has been changed meanwhile", advice))
        self.deleted.append(path)

    def add(self, files: Sequence[NewFile]) -> None:
        """A conflict names every changed file, because the next attempt replaces them all."""
        changed = []
        with path_rules(self._git, self._job.oid, files) as rules:
            for file in files:
                seen, now = self._versions(file.path)
                self._add(file, now, rules)
                if now != seen and file.path in self.written:
                    changed.append(file.path)
        if changed:
            reason = f"somebody has changed {', '.join(changed)} meanwhile"
            advice = "Check that, and choose your files again to replace it."
            raise Conflicting(Conflict(reason, advice))
        if not self.written:
            raise Refused("nothing would change: the files have this content already")

    def _add(self, file: NewFile, now: Entry | None, rules: PathRules) -> None:
        path = file.path
        if now and now.mode == LINK:
            raise Refused(f"{path} is a symbolic link: delete it first")
        rules.check_filter(path)
        keeps_ends = now and rules.guesses_text(path) and self._has_crlf(now)
        content = file.content if keeps_ends else rules.as_stored(file)
        mode = int(now.mode, 8) if now else _ORDINARY
        check_content(self._git, path, mode, content)
        if not now or now.oid != self._git.object_format.oid_of(b"blob", content):
            self.written[path] = mode, self._builder.blob(content)

    def _has_crlf(self, file: Entry) -> bool:
        start = self._git.blob(file.oid, TEXT_BYTES_MAX)
        return b"\r\n" in start and b"\0" not in start

    def _create(self, path: str, text: str, deleted: Entry | None = None) -> None:
        """A deleted file returns with its encoding, its line ends and its mode."""
        self._check_free(path)
        with saving(path):
            content = self._retyped(deleted, deleted, text)
        mode = int(deleted.mode, 8) if deleted else _ORDINARY
        self._check_typed(path, mode, content, is_new=True)
        self.written[path] = mode, self._builder.blob(content)

    def _check_typed(self, path: str, mode: int, content: bytes, *, is_new: bool) -> None:
        rules = rules_for(self._git, self._job.oid, path)
        if content and rules.is_large(path):
            raise Refused(f".gitattributes puts {path} into Git LFS: upload the file instead")
        if is_new:
            rules.check_filter(path)
        check_content(self._git, path, mode, content)

    def _retyped(self, seen: Entry | None, now: Entry | None, text: str) -> bytes:
        shown = TypedFile.read(self._git, seen)
        lines = lines_in(text)
        for marker in (texts.FIRST_MARKER, texts.LAST_MARKER):
            if marker in lines and marker not in shown.lines:
                raise Refused(f"line {lines.index(marker) + 1} still marks a conflict")
        adds_last_end = text.endswith("\n") and not shown.has_last_end
        if not (seen and now) or now.oid == seen.oid:
            return self._with_lines(shown, lines, adds_last_end=adds_last_end)

        newer = TypedFile.read(self._git, now)
        lines, is_clean = texts.merged(self._git, shown.lines, lines, newer.lines)
        if not is_clean:
            marked = "\n".join(lines) + ("\n" if newer.has_last_end or adds_last_end else "")
            reason = f"the same lines of {now.path} have been changed meanwhile"
            raise Conflicting(Conflict(reason, _RESOLVE, now.path, marked))
        return self._with_lines(newer, lines, adds_last_end=adds_last_end)

    def _with_lines(self, file: TypedFile, lines: list[str], *, adds_last_end: bool) -> bytes:
        edits = texts.edits_between(self._git, file.lines, lines)
        return file.retyped(edits, adds_last_end=adds_last_end)

    def _versions(self, path: str) -> tuple[Entry | None, Entry | None]:
        """Returns the file as the person has seen it, and as it is now."""
        job = self._job
        now = file_at(self._git, job.oid, path)
        return now if job.base_oid == job.oid else file_at(self._git, job.base_oid, path), now

    def _renamed(self, seen: Entry) -> Entry | None:
        job = self._job
        if not job.oid:
            return None
        options = ("-r", "-z", "-M", "--name-status", "--diff-filter=R")
        fields = text_of(self._git.output("diff-tree", *options, job.base_oid, job.oid)).split("\0")
        path = dict(zip(fields[1::3], fields[2::3], strict=True)).get(seen.path, "")
        return file_at(self._git, job.oid, path) if path.isprintable() else None

    def _check_free(self, path: str) -> None:
        if file_at(self._git, self._job.oid, path):
            raise Refused(f"{path} exists already: choose another name")

    def _check_move(self, file: Entry, path: str, *, has_text: bool) -> None:
        git = self._git
        self._check_free(path)
        if path.endswith(_READ_BY_GIT) and not has_text:
            check_content(git, path, int(file.mode, 8), git.blob(file.oid, _READ_BY_GIT_BYTES_MAX))
        rules = rules_for(git, self._job.oid, file.path, path)
        is_large = rules.is_large(path)
        if rules.is_large(file.path) == is_large or file.mode == LINK or not file.size:
            return
        is_pointer = file.size in SIZES and bool(file_named_by(git.blob(file.oid, file.size)))
        if is_pointer != is_large:
            where = "into" if is_large else "outside"
            raise Refused(
                f".gitattributes puts {path} {where} Git LFS, unlike {file.path}: "
                "upload the file under its new name instead"
            )
