"""Checks which defective objects a push may contain. Pushes one object for each ``git fsck``
message that a push can trigger, skipping messages unknown to the installed git.
"""

import re
import subprocess
from pathlib import Path

import pytest

from node.common.ports.errors import PackRefused
from node.storage.git.process import GitLimits
from node.storage.git.receive.index_pack import IGNORED
from node.storage.git.store import DiskObjects
from tests.support.values.git import (
    COMMIT,
    GIT_ENVIRONMENT,
    TAG,
    TREE,
    WHO,
    Thing,
    blob,
    commit,
    pack_of,
    receive,
    tree,
)

TAKEN = "accepted"
REFUSED = "refused"
NEVER = "never seen"
FILE = b"100644"
LINK = b"120000"

file = blob()
root = tree((FILE, b"file", file))
good = commit(root)
nothing = Thing(TREE, b"")


def text(kind: int, *lines: bytes) -> Thing:
    return Thing(kind, b"\n".join([*lines, b"", b"x\n"]))


def by(author: bytes) -> list[Thing]:
    return [text(COMMIT, b"tree " + root.oid.encode(), b"author " + author, b"committer " + WHO)]


def entry(mode: bytes, name: bytes, target: Thing = file) -> list[Thing]:
    return [tree((mode, name, target))]


def modules(content: bytes) -> list[Thing]:
    settings = blob(b'[submodule "x"]\n' + content)
    return [settings, tree((FILE, b".gitmodules", settings))]


def attributes(content: bytes) -> list[Thing]:
    lines = blob(content)
    return [lines, tree((FILE, b".gitattributes", lines))]


def names_only() -> list[Thing]:
    missing = blob(b"never sent\n")
    return [tree((FILE, b".gitmodules", missing))]


TREE_LINE = b"tree " + root.oid.encode()
OBJECT = b"object " + good.oid.encode()
TYPE = b"type commit"
NAME = b"tag v1"
TAGGER = b"tagger " + WHO
COMMITTER = b"committer " + WHO

OBJECTS: dict[str, list[Thing]] = {
    # identities and dates
    "badDate": by(b"A <a@example.org> yesterday +0000"),
    "badDateOverflow": by(b"A <a@example.org> 18446744073709551615 +0000"),
    "badEmail": by(b"A <a@example.org 1700000000 +0000"),
    "badName": by(b"A> <a@example.org> 1700000000 +0000"),
    "badTimezone": by(b"A <a@example.org> 1700000000 +051800"),
    "missingEmail": by(b"A a@example.org 1700000000 +0000"),
    "missingNameBeforeEmail": by(b"<a@example.org> 1700000000 +0000"),
    "missingSpaceBeforeDate": by(b"A <a@example.org>1700000000 +0000"),
    "missingSpaceBeforeEmail": by(b"A<a@example.org> 1700000000 +0000"),
    "zeroPaddedDate": by(b"A <a@example.org> 01700000000 +0000"),
    "multipleAuthors": [text(COMMIT, TREE_LINE, b"author " + WHO, b"author " + WHO, COMMITTER)],
    "missingTaggerEntry": [text(TAG, OBJECT, TYPE, NAME)],
    # commits
    "missingAuthor": [text(COMMIT, TREE_LINE, COMMITTER)],
    "missingCommitter": [text(COMMIT, TREE_LINE, b"author " + WHO)],
    "missingTree": [text(COMMIT, b"author " + WHO, COMMITTER)],
    "badTreeSha1": [text(COMMIT, b"tree 1234", b"author " + WHO, COMMITTER)],
    "badParentSha1": [text(COMMIT, TREE_LINE, b"parent 1234", b"author " + WHO, COMMITTER)],
    "nulInCommit": [commit(root, message=b"seen\0hidden\n")],
    "nulInHeader": by(b"A\0 <a@example.org> 1700000000 +0000"),
    "unterminatedHeader": [Thing(COMMIT, b"\n".join([TREE_LINE, b"author " + WHO, COMMITTER]))],
    # tags
    "missingObject": [text(TAG, TYPE, NAME, TAGGER)],
    "badObjectSha1": [text(TAG, b"object 1234", TYPE, NAME, TAGGER)],
    "missingTypeEntry": [text(TAG, OBJECT, NAME, TAGGER)],
    "badType": [text(TAG, OBJECT, b"type thing", NAME, TAGGER)],
    "missingTagEntry": [text(TAG, OBJECT, TYPE, TAGGER)],
    "badTagName": [text(TAG, OBJECT, TYPE, b"tag a..b", TAGGER)],
    "extraHeaderEntry": [text(TAG, OBJECT, TYPE, NAME, TAGGER, b"extra line")],
    # trees
    "badTree": [Thing(TREE, b"100644 file\0short")],
    "badFilemode": entry(b"100664", b"file"),
    "zeroPaddedFilemode": entry(b"0100644", b"file"),
    "duplicateEntries": [tree((FILE, b"file", file), (FILE, b"file", file))],
    "treeNotSorted": [tree((FILE, b"z", file), (FILE, b"a", file))],
    "emptyName": entry(FILE, b""),
    "fullPathname": entry(FILE, b"a/b"),
    "hasDot": entry(FILE, b"."),
    "hasDotdot": entry(FILE, b".."),
    "hasDotgit": entry(FILE, b".git"),
    "largePathname": entry(FILE, b"x" * 5000),
    "nullSha1": [Thing(TREE, b"160000 file\0" + bytes(20))],
    # files that git itself reads
    "gitmodulesBlob": [nothing, tree((FILE, b".gitmodules", nothing))],
    "gitmodulesLarge": modules(b"\n" * (17 * 1024**2)),
    "gitmodulesMissing": names_only(),
    "gitmodulesName": [
        (settings := blob(b'[submodule "../x"]\n\tpath = x\n')),
        tree((FILE, b".gitmodules", settings)),
    ],
    "gitmodulesParse": modules(b"no setting [\n"),
    "gitmodulesPath": modules(b"\tpath = -x\n"),
    "gitmodulesSymlink": entry(LINK, b".gitmodules"),
    "gitmodulesUpdate": modules(b"\tupdate = !rm\n"),
    "gitmodulesUrl": modules(b"\turl = -evil\n"),
    "gitattributesBlob": [nothing, tree((FILE, b".gitattributes", nothing))],
    "gitattributesLarge": attributes(b"\n" * (17 * 1024**2)),
    "gitattributesLineLength": attributes(b"x" * 5000 + b"\n"),
    "gitattributesMissing": [tree((FILE, b".gitattributes", blob(b"never sent\n")))],
    "gitattributesSymlink": entry(LINK, b".gitattributes"),
    "gitignoreSymlink": entry(LINK, b".gitignore"),
    "mailmapSymlink": entry(LINK, b".mailmap"),
}

OUTCOMES = (
    # These affect only what is displayed.
    (
        TAKEN,
        "badName missingNameBeforeEmail missingSpaceBeforeEmail badEmail missingEmail badDate "
        "badDateOverflow zeroPaddedDate missingSpaceBeforeDate badTimezone",
    ),
    # Old tools have written these, and git reads them.
    (
        TAKEN,
        "multipleAuthors missingTaggerEntry badTagName extraHeaderEntry zeroPaddedFilemode "
        "badFilemode",
    ),
    # git ignores these files.
    (
        TAKEN,
        "gitattributesSymlink gitignoreSymlink mailmapSymlink gitmodulesParse",
    ),
    # git's own tools fail on these.
    (
        REFUSED,
        "missingAuthor missingCommitter missingTree badTreeSha1 badParentSha1 missingObject "
        "badObjectSha1 missingTypeEntry badType missingTagEntry badTree nullSha1",
    ),
    # Readers can disagree about the content.
    (
        REFUSED,
        "nulInHeader unterminatedHeader nulInCommit duplicateEntries treeNotSorted",
    ),
    # A checkout could run a command or write outside the work tree.
    (
        REFUSED,
        "hasDot hasDotdot hasDotgit emptyName fullPathname gitmodulesName gitmodulesPath "
        "gitmodulesUrl gitmodulesUpdate gitmodulesSymlink",
    ),
    # A name exceeds 4,096 bytes (git 2.43 and newer).
    (
        REFUSED,
        "largePathname",
    ),
    # The file cannot be checked safely.
    (
        REFUSED,
        "gitmodulesBlob gitmodulesLarge gitmodulesMissing gitattributesBlob gitattributesLarge "
        "gitattributesLineLength gitattributesMissing",
    ),
    # Another check fails first.
    (
        NEVER,
        "missingType missingTag badGpgsig badHeaderContinuation unknownType badTagObject "
        "missingTreeObject",
    ),
    # The node writes ref files itself.
    (
        NEVER,
        "badHeadTarget badPackedRefEntry badPackedRefHeader badRefContent badRefFiletype "
        "badRefName badRefOid badReferentName badReftableTableName emptyPackedRefsFile "
        "packedRefEntryNotTerminated packedRefUnsorted refMissingNewline symlinkRef "
        "symrefTargetIsNotARef trailingRefContent",
    ),
)
"""What a push does with the object behind each fsck message of git 2.31 to 2.55."""


def known() -> list[str]:
    """Returns the fsck messages that the installed git knows."""
    listed = subprocess.run(
        ["git", "help", "--config"], env=GIT_ENVIRONMENT, capture_output=True, text=True, check=True
    ).stdout
    found = re.findall(r"^fsck\.(\w+)$", listed, re.MULTILINE)
    return [message for message in found if message != "skipList"]


LISTED = [(message, outcome) for outcome, messages in OUTCOMES for message in messages.split()]
TABLE = dict(LISTED)
KNOWN = known()


def test_every_relevant_fsck_message_is_listed_and_tested() -> None:
    assert len(LISTED) == len(TABLE)
    assert set(KNOWN) - set(TABLE) == set()
    assert set(TABLE.values()) == {TAKEN, REFUSED, NEVER}
    assert {message for message, here in TABLE.items() if here != NEVER} == set(OBJECTS)
    assert {message for message in IGNORED if TABLE[message] != TAKEN} == set()


@pytest.mark.parametrize("message", [message for message in KNOWN if message in OBJECTS])
async def test_each_fsck_message_has_the_listed_effect_on_a_push(
    tmp_path: Path, message: str
) -> None:
    pack = pack_of(file, root, good, *OBJECTS[message])
    said = strict_git(tmp_path, pack)
    # git up to 2.37 knows badFilemode but never reports it.
    unnoticed = not said and TABLE[message] == TAKEN
    assert unnoticed or f" {message}: " in said or any(words in said for words in ALREADY), said
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    try:
        async with await receive(store, pack) as received:
            found = TAKEN if received.packs else "lost"
    except PackRefused:
        found = REFUSED
    finally:
        await store.close()
    assert found == TABLE[message]


ALREADY = (
    "invalid commit",
    "invalid tree",
    "invalid tag",
    "empty filename in tree entry",
    "is a tree, not a blob",
    "did not receive expected object",
)
"""Errors that ``index-pack`` reports for an unreadable object or a broken link, before it reaches
the fsck check."""


def strict_git(folder: Path, pack: bytes) -> str:
    """Returns git's errors with all checks enabled, to confirm that the test object triggers the
    expected fsck message."""
    subprocess.run(
        ["git", "init", "--quiet", "--bare", "strict.git"],
        cwd=folder,
        env=GIT_ENVIRONMENT,
        check=True,
    )
    command = [
        "git",
        "-c",
        "core.bigFileThreshold=16m",
        "index-pack",
        "--stdin",
        "--strict=extraHeaderEntry=warn",
    ]
    done = subprocess.run(
        command,
        cwd=folder / "strict.git",
        env=GIT_ENVIRONMENT,
        input=pack,
        capture_output=True,
        check=False,
    )
    return done.stderr.decode("utf-8", "replace")
