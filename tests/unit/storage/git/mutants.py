"""G4: spoils small pushes at random, and has git judge every one that ``plain.py`` accepts. git must accept it too.

    python -m tests.unit.storage.git.mutants --count 1000000 [--seed 0]

A push is a file, a folder, the root and a commit, whole or as deltas. One of them is spoilt, and those above it link to the
result. Or the pack itself is spoilt, and gets a new checksum.
"""

import argparse
import sys
import tempfile
import zlib
from collections import Counter
from hashlib import sha1
from itertools import takewhile
from operator import eq
from pathlib import Path
from random import Random

from node.ports.errors import PackRefused
from node.storage.git.index_pack import Indexed, IndexPack, make_home
from node.storage.git.plain import PlainPacks
from node.storage.git.process import Git, GitLimits
from node.storage.threads import Threads

COMMIT, TREE, BLOB, TAG = 1, 2, 3, 4
WORDS = {COMMIT: b"commit", TREE: b"tree", BLOB: b"blob", TAG: b"tag"}

NAMES = [
    *b". .. ... .git .GIT .Git. .git: .git::$INDEX_ALLOCATION git~1 GIT~1 .gitmodules .GITMODULES gitmod~1 gi7eba~1".split(),
    *b".gitattributes gitatt~1 gi7d29~1 .gitignore .github .mailmap a\\.git a\\.gitmodules a/b / src src.c src0 a".split(),
    *(b"", b".git ", b".gitmodules .", ".g\u200cit".encode(), ".gitmodul\u200ces".encode(), b"x" * 255, b"x" * 5000),
]
MODES = b"100644 100644 100755 40000 40000 040000 0100644 100664 100600 120000 160000 644 0 777777".split()
PIECES = [*b"\0 \n \n\n \r < > <> / - + 0 00 9 99999999999999999999 tree parent author gpgsig \xff".split(b" "), b" "]

Thing = tuple[int, bytes]
Entry = tuple[bytes, bytes, bytes]


def name_of(thing: Thing) -> bytes:
    return sha1(b"%b %d\0%b" % (WORDS[thing[0]], len(thing[1]), thing[1])).digest()


def tree(entries: list[Entry], *, ordered: bool = True) -> Thing:
    if ordered:
        entries = sorted(entries, key=lambda entry: entry[1] + b"/" * (entry[0] == b"40000"))
    return TREE, b"".join(b"%b %b\0%b" % entry for entry in entries)


def commit(root: Thing, *parents: Thing, signed: bool = False) -> Thing:
    lines = [b"tree " + name_of(root).hex().encode(), *(b"parent " + name_of(parent).hex().encode() for parent in parents)]
    lines += (role + b" Ada <ada@example.org> 1700000000 +0100" for role in (b"author", b"committer"))
    return COMMIT, b"\n".join((*lines, *[b"gpgsig -----BEGIN\n abc\n -----END"] * signed, b"", b"A message\n"))


def entry_of(kind: int, content: bytes, base: bytes = b"") -> bytes:
    size, header = len(content) >> 4, [kind << 4 | len(content) & 15]
    while size:
        header[-1] |= 128
        header.append(size & 127)
        size >>= 7
    return bytes(header) + base + zlib.compress(content)


def delta(source: bytes, target: bytes) -> bytes:
    shared = len(list(takewhile(bool, map(eq, source, target))))
    made = _number(len(source)) + _number(len(target)) + (b"\xb0" + shared.to_bytes(2, "little") if shared else b"")
    return made + b"".join(bytes([len(piece := target[at : at + 127])]) + piece for at in range(shared, len(target), 127))


def _number(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _number(number >> 7)


def _distance(number: int) -> bytes:
    made = [number & 127]
    while number := number >> 7:
        number -= 1
        made.insert(0, number & 127 | 128)
    return bytes(made)


def sealed(body: bytes) -> bytes:
    return body + sha1(body).digest()


def pack_of(entries: list[bytes]) -> bytes:
    return sealed(b"PACK\0\0\0\2" + len(entries).to_bytes(4, "big") + b"".join(entries))


FILE = BLOB, b"line\n" * 40
MODULES = BLOB, b'[submodule "lib"]\n\tpath = lib\n\turl = https://example.org/lib\n'
TRAP = BLOB, b'[submodule "../x"]\n\tpath = -x\n\turl = -x\n' + b"a" * 3000 + b" text\n"
"""Harmless, unless a tree calls it .gitmodules or .gitattributes."""
FOLDER = tree([(b"100644", b"a", name_of(FILE)), (b"100644", b"trap", name_of(TRAP))])
KEPT = [(b"100644", b".gitmodules", name_of(MODULES)), (b"160000", b"lib", b"\1" * 20), (b"120000", b"link", name_of(FILE))]
ROOT = tree([*KEPT, (b"40000", b"src", name_of(FOLDER))])
FIRST = commit(ROOT)
OLD = [FILE, MODULES, TRAP, FOLDER, ROOT, FIRST]
FIRST_PACK = pack_of([entry_of(*thing) for thing in OLD])


class Mutants:
    """Pushes on top of ``FIRST``."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)

    def push(self) -> tuple[str, bytes]:
        """What is spoilt, and the pack."""
        random = self._random
        what = random.choice(("file", "folder", "folder", "root", "root", "commit", "commit", "delta", "pack", "list"))
        file = BLOB, FILE[1] + b"%d\n" % random.randrange(10**9)
        file = (BLOB, self._spoilt(file[1])) if what == "file" else file
        folder = self._tree([(b"100644", b"a", name_of(file)), (b"100644", b"trap", name_of(TRAP))], what == "folder")
        root = self._tree([*KEPT, (b"40000", b"src", name_of(folder))], what == "root")
        tip = commit(root, FIRST, signed=random.random() < 0.3)
        tip = self._commit(tip, root) if what == "commit" else tip
        things = [(tip, FIRST), (root, ROOT), (folder, FOLDER), (file, FILE)]
        if what == "list":
            self._spoil_list(things)
        pack = self._packed(things, what == "delta")
        return what, sealed(self._spoilt(pack[:-20])) if what == "pack" else pack

    def _spoilt(self, content: bytes) -> bytes:
        random = self._random
        at = random.randrange(len(content) + 1)
        piece = random.choice((b"", random.randbytes(1), random.choice(PIECES), content[at : at + random.randrange(50)]))
        if content[at:] and random.random() < 0.3:
            return content[:at] + bytes([content[at] ^ 1 << random.randrange(8)]) + content[at + 1 :]
        return content[:at] + piece + content[at + random.choice((0, 0, 1, 1, 2, 20, 10**6)) :]

    def _tree(self, entries: list[Entry], spoil: bool) -> Thing:
        random = self._random
        if not spoil:
            return tree(entries)
        if random.random() < 0.3:
            return TREE, self._spoilt(tree(entries)[1])
        for _ in range(random.choice((1, 1, 2))):
            target = random.choice((*map(name_of, (*OLD, TRAP, FOLDER)), bytes(20), b"\1" * 20, name_of((TREE, b""))))
            entries.insert(random.randrange(len(entries) + 1), (random.choice(MODES), random.choice(NAMES), target))
        return tree(entries, ordered=random.random() < 0.8)

    def _commit(self, tip: Thing, root: Thing) -> Thing:
        random, lines = self._random, tip[1].split(b"\n")
        match random.randrange(6):
            case 0:
                return commit(random.choice((root, *OLD)), *random.sample([*OLD, (COMMIT, b"none")], random.randrange(3)))
            case 1:
                lines.insert(random.randrange(len(lines)), lines.pop(random.randrange(len(lines))))
            case 2:
                lines.insert(random.randrange(len(lines)), random.choice(lines))
            case _:
                return COMMIT, self._spoilt(tip[1])
        return COMMIT, b"\n".join(lines)

    def _spoil_list(self, things: list[tuple[Thing, Thing]]) -> None:
        random = self._random
        at = random.randrange(len(things))
        match random.randrange(5):
            case 0:
                del things[at]
            case 1:
                things.append(things[at])
            case 2:
                things.append((old := random.choice(OLD), old))
            case 3:
                things[at] = (random.choice(list(WORDS)), things[at][0][1]), things[at][1]
            case _:
                things += [(more := (BLOB, things[-1][0][1] + b"more\n"), things[-1][0]), ((BLOB, more[1] + b"!"), more)]
        random.shuffle(things)

    def _packed(self, things: list[tuple[Thing, Thing]], spoil: bool) -> bytes:
        """Each thing whole, or as a delta of its source: by name, or by offset if that is earlier in the pack."""
        random, entries, offsets = self._random, list[bytes](), dict[Thing, int]()
        spoilt = random.randrange(len(things)) if spoil else -1
        for number, (thing, source) in enumerate(things):
            at, change = 12 + sum(map(len, entries)), delta(source[1], thing[1])
            change = self._spoilt(change) if number == spoilt else change
            if number != spoilt and random.random() < 0.6:
                entries.append(entry_of(*thing))
            elif source in offsets and random.random() < 0.7:
                entries.append(entry_of(6, change, _distance(at - offsets[source])))
            else:
                entries.append(entry_of(7, change, name_of(source)))
            offsets[thing] = at
        return pack_of(entries)


class Court:
    """git and ``plain.py``, for a repository with the commit ``FIRST``."""

    def __init__(self, folder: Path) -> None:
        make_home(folder / "home")
        self._folder = folder
        self._git = Git(folder / "home", GitLimits(), Threads(1))
        (folder / "repository/objects/pack").mkdir(parents=True)
        first = self.by_git(FIRST_PACK)
        assert isinstance(first, Indexed), first
        assert first.inline is not None
        for suffix, content in ((".pack", first.inline.pack), (".idx", first.inline.index)):
            (folder / "repository/objects/pack" / f"{first.ref.name}{suffix}").write_bytes(content)
        self.first, self._inline = first.ref, first.inline
        self.plain = PlainPacks(2**30)

    def by_plain(self, pack: bytes) -> Indexed | None:
        self.plain.remember(self._inline)
        return self.plain.accept(pack, [self.first.sha256])

    def by_git(self, pack: bytes) -> Indexed | str:
        process = IndexPack(self._git, f"{self._folder}/quarantine")
        try:
            process.start(self._folder / "repository")
            return process.index(pack)
        except PackRefused as refused:
            return str(refused)
        finally:
            process.discard()

    def difference(self, pack: bytes, ours: Indexed) -> str:
        """git accepts the pack. It makes the same files of it; or the same objects, and the same index of our pack."""
        assert ours.inline is not None
        gits = self.by_git(pack)
        if isinstance(gits, str):
            return f"git refuses it: {gits}"
        if gits.ref == ours.ref:
            return ""
        assert gits.inline is not None
        names = slice(8, 1032 + 20 * int.from_bytes(ours.inline.pack[8:12], "big"))
        if gits.inline.index[names] != ours.inline.index[names]:
            return "git finds other objects"
        again = self.by_git(ours.inline.pack)
        return "" if isinstance(again, Indexed) and again.ref == ours.ref else f"git makes something else of ours: {again}"


def run(folder: Path, count: int, seed: int = 0) -> tuple[Counter[str], Counter[str], str]:
    """Mutants by what is spoilt, those of them that are plain, and the first difference."""
    court, mutants, made, plain = Court(folder), Mutants(seed), Counter[str](), Counter[str]()
    for number in range(count):
        what, pack = mutants.push()
        made[what] += 1
        if (ours := court.by_plain(pack)) is not None:
            plain[what] += 1
            if difference := court.difference(pack, ours):
                return made, plain, f"mutant {number} of seed {seed}, {what}: {difference}\n{pack.hex()}"
    return made, plain, ""


def main() -> int:
    parser = argparse.ArgumentParser(description="Has git judge the spoilt pushes that count as plain.")
    parser.add_argument("--count", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="gitquorum-mutants-") as folder:
        made, plain, difference = run(Path(folder), options.count, options.seed)
    lines = [f"{what:8}{made[what]:10,} spoilt{plain[what]:10,} plain" for what in sorted(made)]
    sys.stdout.write("\n".join((*lines, difference or "git accepted every plain one")) + "\n")
    return int(bool(difference) or plain.keys() != made.keys())


if __name__ == "__main__":
    sys.exit(main())
