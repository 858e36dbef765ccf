"""GraphQL queries that reach or exceed each limit as expensively as they can.

They need a repository with ``PULLS`` open pull requests, of which the first has ``LONG_TEXT`` as
its description.
"""

from typing import NamedTuple

PULLS = 30
LONG_TEXT = "\x01" * 65_536
"""Each of its characters takes six bytes in JSON."""


class Costly(NamedTuple):
    query: str
    error: str = ""
    """A part of the first error's message, if there is one."""


def copies(field, count):
    return " ".join(f"a{number}:{field}" for number in range(count))


def costly_queries(repository):
    owner, name = repository.split("/")

    def on_repository(fields):
        return f'{{repository(owner:"{owner}",name:"{name}"){{{fields}}}}}'

    def repeated(fields, times):
        """Selects the fields of the repository so many times for each pull request."""
        pulls = f"pullRequests(first:{PULLS}){{nodes{{{copies('baseRepository{...F}', times)}}}}}"
        return f"{on_repository(pulls)} fragment F on Repository{{{fields}}}"

    # An error's position is found by counting lines.
    lines = "\n" * 14_000
    lists = " ".join(f"a{n}:pullRequests(first:{n}){{totalCount}}" for n in range(50))
    details = (
        "comments{totalCount} reviews{totalCount} headRef{branchProtectionRule{__typename}} "
        "commits(last:1){nodes{commit{message statusCheckRollup{state}}}}"
    )
    scans = f"owner{{{copies('repositories(first:100){totalCount}', 4)}}}"
    lookups = f"{lists} pullRequests(first:{PULLS}){{nodes{{{details}}}}} {scans}"
    pages = " ".join(f'a{n}:files(first:1,after:"{n}00"){{nodes{{path}}}}' for n in range(8))
    return {
        "all fields": Costly(repeated(copies("name", 100), 16)),
        "too many fields": Costly(
            lines + repeated(copies("pullRequest(number:1){id}", 45), 60), "50000 fields"
        ),
        "too many type names": Costly(repeated(copies("__typename", 150), 60), "50000 fields"),
        "errors": Costly(
            lines + repeated(copies("pullRequest(number:9999){id}", 45), 35), "Could not resolve"
        ),
        "all bytes": Costly(on_repository(f"pullRequest(number:1){{{copies('body', 80)}}}")),
        "escaped texts": Costly(
            on_repository(f"pullRequest(number:1){{{copies('body', 300)}}}"), "bytes"
        ),
        "long aliases": Costly(repeated(f"{'a' * 25_000}:name", 100), "bytes"),
        "lookups": Costly(on_repository(lookups), "lookups"),
        "git": Costly(on_repository(f"pullRequests(first:{PULLS}){{nodes{{{pages}}}}}"), "git"),
        "validation": Costly(lines + "{" + "viewer{id} " * 249 + "}"),
    }
