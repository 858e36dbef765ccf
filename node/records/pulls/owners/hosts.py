"""Compares the code owners of an imported repository with those that it had on its former host."""

from collections.abc import Mapping

from node.records.pulls.owners import file
from node.records.pulls.owners.file import PATHS, PLACES, Host

__all__ = ["PATHS", "differences"]

_NAMES: dict[Host, str] = {"github": "GitHub", "gitlab": "GitLab", "gitea": "Gitea"}
_PLACES: dict[Host, tuple[str, ...]] = {
    "github": (".github/CODEOWNERS", "CODEOWNERS", "docs/CODEOWNERS"),
    "gitlab": ("CODEOWNERS", "docs/CODEOWNERS", ".gitlab/CODEOWNERS"),
    "gitea": ("CODEOWNERS", "docs/CODEOWNERS", ".gitea/CODEOWNERS", ".forgejo/CODEOWNERS"),
}
_OWN_PLACE = {host: f".{host}/CODEOWNERS" for host in _NAMES}


def differences(host: Host, files: Mapping[str, str]) -> list[str]:
    """Returns a sentence for each difference. ``files`` has the texts of those ``PATHS`` that the
    default branch has."""
    there = next((each for each in _PLACES[host] if each in files), None)
    here = next((each for each in PLACES if each in files), None)
    if there is None:
        return []
    if there not in PLACES:
        return [f"the code owners in {there} have no effect: move it to {_OWN_PLACE[host]}"]
    if here != there:
        return [f"the code owners in {there} have no effect, because {here} comes first: delete it"]

    found = []
    if _is_misread(host, there, files[there]):
        found.append(
            f"the code owners in {there} are not read in {_NAMES[host]}'s syntax, and would differ "
            f"in it: move the file to {_OWN_PLACE[host]}"
        )
    problems = [each for each in file.parse(files[there], there) if each.problem]
    if problems:
        first = problems[0]
        place = f"line {first.number} of {there}" if first.number else there
        found.append(
            f"an admin must stand in for some code owners, because {place} cannot be used: "
            f"{first.problem}"
        )
    return found


def _is_misread(host: Host, path: str, text: str) -> bool:
    """Whether the file may protect less here than it has there."""
    contents = file.contents_of(text)
    syntax = file.syntax_of(path, contents)
    if syntax == host or not contents or host == "github":
        return False
    if host == "gitlab" and syntax == "github":
        return file.parse(text, path) != [
            each._replace(is_exact=False) for each in file.parse(text, _OWN_PLACE[host])
        ]
    as_gitea = file.parse(text, _OWN_PLACE["gitea"])
    patterns = {each.pattern for each in as_gitea}
    names_files = all(not each.is_expression and "*" not in each.pattern for each in as_gitea)
    return not (host == "gitea" and names_files and len(patterns) == len(as_gitea))
