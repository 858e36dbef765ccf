"""Reads the texts with which a repository wants the descriptions of pull requests to begin.
It looks where GitHub, Gitea and GitLab do, and ignores the case of names."""

import re
from collections.abc import Iterator
from itertools import islice

from node.records.pulls.records import BODY_LENGTH_MAX
from node.service.workers.charsets import decode, is_binary, saved_charset
from node.service.workers.git import Git, is_plain
from node.service.workers.git_output import LINK, Entry
from node.service.workers.objects.lookup import valid
from node.service.workers.pulls.jobs import Template

TEMPLATES_MAX = 20

_FOLDERS = (".github", "", "docs", ".gitea", ".gitlab")
_DEFAULT = re.compile(r"pull_request_template(\.(md|markdown|txt))?", re.IGNORECASE)
_COLLECTION = re.compile(r"pull_request_template|merge_request_templates", re.IGNORECASE)
_MEMBER = re.compile(r".+\.(md|markdown|txt)", re.IGNORECASE)
_FRONT_MATTER = re.compile(r"\A---\n(?:[\w-]+:.*\n|[ \t].*\n|- .*\n)+---\n+")


def of(git: Git, commit: str) -> tuple[Template, ...]:
    """Of several files with one name, the first counts."""
    templates: dict[str, Template] = {}
    for entry, is_default in islice(_entries(git, commit), TEMPLATES_MAX):
        raw = git.blob(entry.oid, 4 * BODY_LENGTH_MAX)
        if is_binary(raw):
            continue
        name = valid(entry.name)
        text = valid(decode(raw, saved_charset(raw))).replace("\r\n", "\n")
        body = _FRONT_MATTER.sub("", text)[:BODY_LENGTH_MAX]
        templates.setdefault(name.lower(), Template(name, body, is_default))
    return tuple(templates.values())


def _entries(git: Git, commit: str) -> Iterator[tuple[Entry, bool]]:
    top, _ = git.children(commit, "")
    folders = {each.path for each in top if each.is_folder}
    for folder in _FOLDERS:
        if folder and folder not in folders:
            continue
        for entry in git.children(commit, folder)[0] if folder else top:
            if _is_text(entry) and _DEFAULT.fullmatch(entry.name):
                yield entry, True
            elif entry.is_folder and _COLLECTION.fullmatch(entry.name) and is_plain(entry.path):
                members = filter(_is_text, git.children(commit, entry.path)[0])
                for each in members:
                    if _MEMBER.fullmatch(each.name):
                        yield each, each.name.lower() == "default.md"


def _is_text(entry: Entry) -> bool:
    return entry.is_file and entry.mode != LINK
