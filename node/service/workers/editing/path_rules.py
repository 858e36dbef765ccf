"""Applies a commit's ``.gitattributes`` files to new files, as ``git add`` would in a clone."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

from node.service.workers.editing.jobs import ATTRIBUTES, FILES_BYTES_MAX, NewFile, has_rules
from node.service.workers.git import Git, Unreadable
from node.service.workers.git_output import LINK
from node.service.workers.objects import attributes
from node.service.workers.objects.calls import Refused

_CONVERTING = ("text", "eol", "crlf", "ident", "working-tree-encoding")
_OFF = ("unspecified", "unset")


class PathRules:
    def __init__(self, clone: Git | None = None, work_tree: Path = Path()) -> None:
        self._clone = clone
        self._work_tree = work_tree
        self.values = defaultdict[str, dict[str, str]](dict)
        """The attributes that are set for each path."""

    def is_large(self, path: str) -> bool:
        return self.values[path].get("filter") == "lfs"

    def check_filter(self, path: str) -> None:
        """Only a clone can run another filter than that of Git LFS. It may encrypt the file."""
        name = self.values[path].get("filter", "lfs")
        if name not in ("lfs", "set"):
            raise Refused(f"{ATTRIBUTES} gives {path} to the filter {name}: push the file with git")

    def guesses_text(self, path: str) -> bool:
        """Whether line ends are converted only unless the stored file has CRLF already."""
        values = self.values[path]
        return values.get("text") == "auto" and values.keys() <= {"text", "eol"}

    def as_stored(self, file: NewFile) -> bytes:
        """Converts line ends and encodings. Otherwise clones would show the file as changed."""
        is_converted = self.values[file.path].keys() & _CONVERTING
        if self._clone is None or not is_converted or self.is_large(file.path):
            return file.content
        source = self._work_tree.with_name("content")
        source.write_bytes(file.content)
        try:
            oid = self._clone.output("hash-object", "-w", f"--path={file.path}", str(source))
        except Unreadable as error:  # git has read only the client's file
            raise Refused(f"{file.path} does not fit {ATTRIBUTES}: {error}") from error
        words = ("cat-file", "blob", oid.decode().strip())
        return self._clone.output(*words, bytes_max=2 * FILES_BYTES_MAX)


@contextmanager
def path_rules(git: Git, commit: str, files: Sequence[NewFile]) -> Iterator[PathRules]:
    """An attribute file among ``files`` counts too, unless it is empty. Their paths must be
    valid."""
    folders = {folder for each in files for folder in PurePosixPath(each.path).parents}
    found = {}
    for path in (str(folder / ATTRIBUTES) for folder in folders if commit):
        entry = git.entry(commit, path)
        if entry and entry.is_file and entry.mode != LINK:
            found[path] = git.blob(entry.oid, attributes.BYTES_MAX)
    found |= {each.path: each.content for each in files if each.content and has_rules(each.path)}
    if not found:
        yield PathRules()
        return

    with attributes.empty_clone(git) as (clone, work_tree):
        for path, content in found.items():
            attributes.write(work_tree / PurePosixPath(path).parent, content)
        rules = PathRules(clone, work_tree)
        words = ("check-attr", "-z", "filter", *_CONVERTING, "--", *(each.path for each in files))
        fields = clone.output(*words).decode(errors="replace").split("\0")
        for path, name, value in zip(fields[::3], fields[1::3], fields[2::3], strict=False):
            if value not in _OFF:
                rules.values[path][name] = value
        yield rules


def rules_for(git: Git, commit: str, *paths: str) -> PathRules:
    """Returns rules that can be asked about these paths, but convert nothing."""
    with path_rules(git, commit, [NewFile(each, b"") for each in paths]) as rules:
        return rules


def lfs_urls(git: Git, commit: str) -> tuple[str, ...]:
    """Returns the server that the commit's ``.lfsconfig`` names for every remote, if any."""
    entry = git.entry(commit, ".lfsconfig") if commit else None
    if entry and entry.is_file:
        with suppress(Unreadable):  # the file is malformed, or has no such key
            url = git.output("config", "--no-includes", "--blob", entry.oid, "--get", "lfs.url")
            return (url.decode(errors="replace").strip(),)
    return ()
