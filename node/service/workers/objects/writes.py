"""Prepares writes. Each function returns a pack, the id of its main object, and the response to
send if the push commits.

``call.oid`` is the commit or tree to build on; it is empty in a repository without branches.
"""

from base64 import b64decode
from collections import Counter
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from stat import S_ISDIR, S_ISLNK, S_ISREG

from dulwich.objects import Blob, Commit, Tag, Tree

from node.protocol.model.names import BadRefName, check_ref_format
from node.service.github.values import Json
from node.service.workers.git import Absent, Git, ObjectReader
from node.service.workers.git_output import Entry
from node.service.workers.objects import calls, shapes
from node.service.workers.objects.builder import Builder, Leaf, TreeEditor, object_id
from node.service.workers.objects.calls import Call, CallResult, Refused, decoded
from node.service.workers.objects.checkout import check_changes, check_content
from node.service.workers.objects.lookup import Parsed, merge_base, parse, types_of
from node.service.workers.objects.shapes import result_of


def put_file(git: Git, call: Call) -> CallResult:
    asked = decoded(call.body, calls.PutFile)
    builder = Builder(git, call.login, call.email)
    content = _bytes(asked.content, "base64", call.path)
    with _reader_for(git, call.oid) as reader:
        editor = TreeEditor(git, reader, call.oid)
        old = editor.get(call.path)
        _check_file(call.path, old, asked.sha)
        mode = _mode(old)
        oid = builder.blob(content)
        check_content(git, call.path, mode, content)
        editor.put(call.path, mode, oid)
    shown = shapes.content(call, call.rev, Entry(f"{mode:o}", oid, len(content), call.path))
    return _file_commit(call, asked, builder, editor, shown, 200 if old else 201)


def delete_file(git: Git, call: Call) -> CallResult:
    asked = decoded(call.body, calls.DeleteFile)
    with git.reader() as reader:
        editor = TreeEditor(git, reader, call.oid)
        old = editor.get(call.path)
        if not old:
            raise Absent(f"Path {call.path} does not exist in {call.rev}.")
        _check_file(call.path, old, asked.sha)
        editor.delete(call.path)
    return _file_commit(call, asked, Builder(git, call.login, call.email), editor, None, 200)


def commit_files(git: Git, call: Call) -> CallResult:
    builder = Builder(git, call.login, call.email)
    parent = git.commit_id(call.base_oid, call.base) if call.base else call.oid
    made = _commit_files(git, call, builder, parent)
    return _native(made, builder.pack())


def repeat_commit(git: Git, call: Call) -> CallResult:
    """Handles a retried request whose first attempt created commit ``call.oid``.
    The tree and message must be the same."""
    (first,) = parse(git, [git.commit_id(call.oid, call.rev)])
    again = _commit_files(git, call, Builder(git, call.login, call.email), first.one("parent"))
    if (again.one("tree"), again.message) != (first.one("tree"), first.message):
        raise Refused(
            "This idempotency key was already used with different files or a different message.",
            "key-reused",
        )
    return _native(first, b"")


def create_blob(git: Git, call: Call) -> CallResult:
    asked = decoded(call.body, calls.NewBlob)
    builder = Builder(git, call.login, call.email)
    oid = builder.blob(_bytes(asked.content, asked.encoding, "the blob"))
    return result_of(shapes.pointer(call, "blob", oid), oid=oid, pack=builder.pack())


def create_tree(git: Git, call: Call) -> CallResult:
    entries = decoded(call.body, calls.NewTree).tree
    builder = Builder(git, call.login, call.email)
    if call.rev and not {"tree", "commit"} & set(types_of(git, [call.oid]).values()):
        raise Refused(f"base_tree {call.rev} is not a tree or a commit in this repository.")
    named = [
        (entry.sha, shapes.type_of(entry.mode.zfill(6)))
        for entry in entries
        if isinstance(entry.sha, str)
    ]
    _require(git, [(oid, kind) for oid, kind in named if kind != "commit"])

    with git.reader() as reader:
        editor = TreeEditor(git, reader, call.oid)
        for entry in entries:
            mode = int(entry.mode, 8)
            if entry.content is None and entry.sha is None:
                editor.delete(entry.path)
            elif entry.content is None and isinstance(entry.sha, str):
                editor.put(entry.path, mode, builder.refer_to(entry.sha))
            elif (
                entry.content is not None
                and not isinstance(entry.sha, str)
                and (S_ISREG(mode) or S_ISLNK(mode))
            ):
                check_content(git, entry.path, mode, entry.content.encode())
                editor.put(entry.path, mode, builder.blob(entry.content.encode()))
            else:
                raise Refused(
                    f"Invalid entry {entry.path}: specify either a sha or, for a file or symlink, "
                    "the content."
                )

    oid = editor.write(builder)
    return CallResult(oid=oid, pack=builder.pack())


def create_commit(git: Git, call: Call) -> CallResult:
    asked = decoded(call.body, calls.NewCommit)
    builder = Builder(git, call.login, call.email)
    parents = [(parent, "commit") for parent in asked.parents]
    _require(git, [(asked.tree, "tree"), *parents])
    first_parent = asked.parents[0] if asked.parents else ""
    check_changes(git, first_parent, asked.tree)

    asked.author = asked.author or builder.caller
    made = builder.commit(asked.tree, asked.parents, asked, asked.signature)
    return result_of(shapes.git_commit(call, made), oid=made.oid, pack=builder.pack())


def create_tag(git: Git, call: Call) -> CallResult:
    asked = decoded(call.body, calls.NewTag)
    builder = Builder(git, call.login, call.email)
    made = Tag()
    try:
        check_ref_format(f"refs/tags/{asked.tag}")
    except BadRefName as error:
        raise Refused(f"The tag's name is not valid: {error}.") from error
    _require(git, [(asked.object, asked.type)])
    builder.refer_to(asked.object)

    made.name = asked.tag.encode()
    made.message = asked.message.encode()
    target_class = {"commit": Commit, "tree": Tree, "blob": Blob, "tag": Tag}[asked.type]
    made.object = (target_class, object_id(asked.object))
    made.tagger, made.tag_time, made.tag_timezone = builder.identity(asked.tagger)
    oid = builder.add(made)
    shown = shapes.tag(call, Parsed.of(oid, made.as_raw_string()))
    return result_of(shown, oid=oid, pack=builder.pack())


def set_ref(git: Git, call: Call) -> CallResult:
    """Prepares a ref update.
    If ``call.base_oid`` is set, the new value must descend from that commit."""
    ((name, oid),) = call.refs
    old = call.base_oid
    types = types_of(git, [oid, old])
    if oid not in types:
        raise Refused("Object does not exist")
    if old not in ("", oid):
        both_are_commits = types.get(old) == types[oid] == "commit"
        if not both_are_commits or merge_base(git, old, oid) != old:
            raise Refused("Update is not a fast forward")
    return result_of(shapes.ref(call, name, types[oid], oid), oid=oid)


def _commit_files(git: Git, call: Call, builder: Builder, parent: str) -> Parsed:
    asked = decoded(call.body, calls.CommitFiles)
    calls.check_unique_fields(call.body)
    written = Counter(file.path for file in asked.files if file.content is not None)
    for path, count in written.items():
        if count > 1:
            raise Refused(f"The request sets the content of {path} more than once.")

    with _reader_for(git, parent) as reader:
        editor = TreeEditor(git, reader, parent)
        for file in asked.files:
            if file.content is None:
                editor.delete(file.path)
            else:
                mode = int(file.mode, 8) if file.mode else _mode(editor.get(file.path))
                content = _bytes(file.content, file.encoding, file.path)
                check_content(git, file.path, mode, content)
                editor.put(file.path, mode, builder.blob(content))

    authored = calls.Authored(
        message=asked.message.removesuffix("\n") + "\n",
        author=asked.author,
        committer=asked.committer,
    )
    tree = editor.write(builder)
    return builder.commit(tree, [parent] if parent else [], authored)


def _reader_for(git: Git, parent: str) -> AbstractContextManager[ObjectReader | None]:
    """A first commit reads no object, so git is not started for it."""
    return git.reader() if parent else nullcontext()


def _native(made: Parsed, pack: bytes) -> CallResult:
    shown = {"commit": made.oid, "tree": made.one("tree"), "parent": made.one("parent") or None}
    return result_of(shown, oid=made.oid, pack=pack)


def _file_commit(
    call: Call,
    asked: calls.Authored,
    builder: Builder,
    editor: TreeEditor,
    content: Json | None,
    status: int,
) -> CallResult:
    asked.committer = asked.committer or builder.caller
    tree = editor.write(builder)
    made = builder.commit(tree, [call.oid] if call.oid else [], asked)
    shown = {"content": content, "commit": shapes.git_commit(call, made)}
    return result_of(shown, status=status, oid=made.oid, pack=builder.pack())


def _check_file(path: str, old: Leaf | None, sha: str | None) -> None:
    """Checks the ``sha`` precondition.
    The errors use GitHub's wording, because clients match on it."""
    if old and S_ISDIR(old[0]):
        raise Refused(f"{path} is a folder, not a file.")
    if old and not sha:
        raise Refused('Invalid request.\n\n"sha" wasn\'t supplied.')
    if sha and (not old or old[1] != sha):
        raise Refused(f"{path} does not match {sha}", "conflict")


def _mode(old: Leaf | None) -> int:
    return 0o100755 if old and old[0] == 0o100755 else 0o100644


def _bytes(content: str, encoding: str, what: str) -> bytes:
    if encoding != "base64":
        return content.encode()
    try:
        return b64decode(content.encode().translate(None, b"\r\n"), validate=True)
    except ValueError as error:
        raise Refused(f"The content of {what} is not valid Base64.") from error


def _require(git: Git, wanted: Sequence[tuple[str, str]]) -> None:
    types = types_of(git, (oid for oid, _ in wanted))
    for oid, kind in wanted:
        if types.get(oid) != kind:
            raise Refused(f"{oid} is not a {kind} in this repository.")
