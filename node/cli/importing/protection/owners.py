"""Tells how the code owners of an imported repository differ from those at the source.
The import converts no file, because the cluster reads each host's syntax (``pulls/owners``)."""

from collections.abc import Iterator, Mapping
from itertools import batched
from typing import NamedTuple

from node.cli.client.sending.local import LocalRepository
from node.cli.importing.protection.globs import BRANCHES
from node.cli.importing.protection.source_rules import HEAD, SourceRules, Translation
from node.records.access.protection.ref_patterns import lookup
from node.records.pulls.owners.file import BYTES_MAX, parse
from node.records.pulls.owners.hosts import PATHS, differences


class Differences(NamedTuple):
    required: list[str]
    """Those on branches whose rules require code owners. They fail the import."""
    optional: list[str]
    """Those on the default branch, if its owners are only asked for a review."""


class _File(NamedTuple):
    path: str
    oid: str
    size_bytes: int


def owner_differences(
    local: LocalRepository,
    source: SourceRules,
    rules: Translation,
    refs: Mapping[str, str],
    head: str | None,
) -> Differences:
    """``refs`` and ``head`` are the source's."""
    if source.host is None:
        return Differences([], [])
    patterns = (pattern for pattern, rule in rules.rules.items() if rule.code_owners)
    requires = lookup({head if head and each == HEAD else each: "yes" for each in patterns})
    required = {ref: oid for ref, oid in refs.items() if requires(ref)}
    optional = {head: refs[head]} if head and head not in required else {}
    return Differences(list(_on(local, source, required)), list(_on(local, source, optional)))


def _on(local: LocalRepository, source: SourceRules, tips: Mapping[str, str]) -> Iterator[str]:
    """Names each difference once, with the first branch that has it."""
    if not tips:
        return
    asked = (f"{oid}:{path}" for oid in tips.values() for path in PATHS)
    lines = local.lines("cat-file", "--buffer", "--batch-check", given=asked)
    versions: dict[tuple[_File, ...], str] = {}
    for ref, answers in zip(tips, batched(lines, len(PATHS), strict=True), strict=True):
        versions.setdefault(tuple(_files(answers)), ref)

    found: dict[str, str] = {}
    for files, ref in versions.items():
        for sentence in _compared(local, source, files):
            found.setdefault(sentence, ref.removeprefix(BRANCHES))
    yield from (f"on {branch}, {sentence}" for sentence, branch in found.items())


def _files(answers: tuple[str, ...]) -> Iterator[_File]:
    for path, answer in zip(PATHS, answers, strict=True):
        match answer.split():
            case [oid, "blob", size]:
                yield _File(path, oid, int(size))


def _compared(local: LocalRepository, source: SourceRules, files: tuple[_File, ...]) -> list[str]:
    assert source.host is not None
    too_large = [each.path for each in files if each.size_bytes > BYTES_MAX]
    if too_large:
        return [f"the code owners in {too_large[0]} exceed {BYTES_MAX >> 20} MiB: shorten the file"]
    texts = {}
    for each in files:
        with local.reading("cat-file", "blob", each.oid) as output:
            texts[each.path] = output.read().decode(errors="replace")
    return [*differences(source.host, texts), *_misread(texts, source.misread)]


def _misread(texts: Mapping[str, str], misread: Mapping[str, str]) -> Iterator[str]:
    for path, text in texts.items() if misread else ():
        owners = {owner for line in parse(text, path) for owner in line.owners}
        for owner in sorted(owners & misread.keys()):
            yield f"{path} names {owner}, {misread[owner]}"
