"""Prepares a merge commit.
Git writes the merged objects into a temporary folder, never into the repository."""

from pathlib import Path
from tempfile import TemporaryDirectory

from dulwich.objects import ShaFile

from node.workers.git import Git, Unreadable
from node.workers.objects import shapes
from node.workers.objects.builder import Builder
from node.workers.objects.calls import Authored, Call, CallResult, NewMerge, Refused, decoded
from node.workers.objects.checkout import check_changes
from node.workers.objects.lookup import merge_base, parse

CONFLICTS_SHOWN = 10


def merge(git: Git, call: Call) -> CallResult:
    """Merges ``call.rev`` into ``call.base``. Like GitHub, it never fast-forwards."""
    asked = decoded(call.body, NewMerge)
    builder = Builder(git, call.login)
    base = call.base_oid
    head = git.commit_id(call.oid, call.rev)
    fork = merge_base(git, base, head)
    if fork == head:
        return CallResult(status=204, oid=base)
    if not fork:
        raise Refused(f"No common ancestor between {call.base} and {call.rev}.", "conflict")

    if fork == base:
        tree = parse(git, [head])[0].one("tree")
        check_changes(git, base, tree)
    else:
        tree = _merged(git, call, builder, base, head)

    message = asked.commit_message or f"Merge {asked.head} into {asked.base}"
    made = builder.commit(tree, [base, head], Authored(message=message))
    shown = shapes.commit(call, made)
    return shapes.result_of(shown, status=201, oid=made.oid, pack=builder.pack())


def _merged(git: Git, call: Call, builder: Builder, base: str, head: str) -> str:
    words = ("merge-tree", "--write-tree", "--name-only", "--no-messages", "-z", base, head)
    with TemporaryDirectory() as folder:
        _link_packs(Path(call.folder, "objects", "pack").absolute(), Path(folder, "pack"))
        git = git.with_variables(GIT_OBJECT_DIRECTORY=folder)
        try:
            output = git.output(*words, may_find_nothing=True)
        except Unreadable as error:
            if str(error).startswith("usage:"):
                raise Refused(
                    "Merging diverged branches needs git 2.38 or newer on the server."
                ) from error
            raise

        tree, *conflicts = output.decode(errors="replace").rstrip("\0").split("\0")
        if git.exit_code:
            # The list may be empty, because git names no file for some folder rename conflicts.
            paths = ", ".join(conflicts[:CONFLICTS_SHOWN])
            raise Refused(f"Merge conflict: {paths}".removesuffix(": "), "conflict")
        check_changes(git, base, tree)
        for path in Path(folder).glob("??/*"):
            builder.add(ShaFile.from_path(str(path), object_format=builder.dulwich_format))
    return tree


def _link_packs(source: Path, target: Path) -> None:
    """Symlinks the packs, and marks each as a cruft pack with a ``.mtimes`` file. When git writes
    an object that is already in a normal pack, it updates that pack's mtime. The node would mistake
    the new mtime for corruption."""
    target.mkdir()
    for index in source.glob("*.idx"):
        for file in (index, index.with_suffix(".pack")):
            (target / file.name).symlink_to(file)
        (target / index.name).with_suffix(".mtimes").touch()
