"""The part of ``private_pages`` about pull requests: their REST routes, GraphQL and webhooks.

The account ``viewer`` has opened, reviewed and been asked to review requests in the private
repositories, and has then lost its rights there. It has also owned one of them, with webhooks.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import NamedTuple

from graphql import get_named_type

from api.github.graphql.documents import SCHEMA
from api.github.pulls.routes import ROUTES
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.protocol.model.ids import number_of
from node.records.access.hooks.hook_events import EVENTS
from node.records.pulls.records import IDS_PER_REQUEST
from tests.support.cluster.lab import Lab
from tests.support.cluster.visitor import Browser
from tests.support.fakes.hooks import HttpReceiver

REVIEW, ON_LINE, IN_CONVERSATION = (IDS_PER_REQUEST + number for number in (1, 2, 3))
"""The IDs of what ``discuss`` writes into the request #1."""
FORMATS = ("gitquorum", "github", "slack")

_FIELDS = "number title url repository { nameWithOwner }"
_FOUND = f"issueCount nodes {{ ... on PullRequest {{ {_FIELDS} }} }}"
_INPUTS = {
    "title": '"Guess"',
    "body": '"Guess"',
    "headRefName": '"waits"',
    "baseRefName": '"main"',
}


class Call(NamedTuple):
    method: str
    path: str
    body: object = None


def discuss(cluster: Lab, name: str, words: str, author: Browser, reviewer: Browser) -> None:
    """Opens #1, which waits for the account ``viewer``, and #2, which is that account's own."""
    with closing(cluster.client(1, name)) as client:
        base, pack = commit(ZERO, words)
        pushes = [client.push("refs/heads/main", ZERO, base, pack)]
        for branch in ("waits", "own"):
            pushes.append(client.push(f"refs/heads/{branch}", ZERO, *commit(base, f"{words}!")))
    assert all(each.fate is Fate.ACKNOWLEDGED for each in pushes), pushes

    on_line = {"path": "drill.txt", "line": 1, "body": words}
    opened = {"title": words, "body": words, "base": "main"}
    for by, path, body in (
        (author, "pulls", opened | {"head": "waits"}),
        (reviewer, "pulls", opened | {"head": "own"}),
        (reviewer, "pulls/1/reviews", {"event": "APPROVE", "body": words, "comments": [on_line]}),
        (author, "issues/1/comments", {"body": words}),
        (author, "pulls/1/requested_reviewers", {"reviewers": ["viewer"]}),
    ):
        must(by, Call("POST", f"/api/v3/repos/{name}/{path}", body))


def go_on(name: str, words: str, by: Browser) -> None:
    """Causes one event of each kind."""
    for method, path, body in (
        ("PATCH", "pulls/1", {"title": words}),
        ("POST", "pulls/1/reviews", {"event": "COMMENT", "body": words}),
        ("PATCH", f"issues/comments/{IN_CONVERSATION}", {"body": words}),
        ("POST", f"pulls/1/comments/{ON_LINE}/replies", {"body": words}),
    ):
        must(by, Call(method, f"/api/v3/repos/{name}/{path}", body))


def add_hooks(by: Browser, receiver: HttpReceiver, label: str, repos: str) -> None:
    """Adds a hook of each format for all events. Their paths begin with the label."""
    for each in FORMATS:
        hook = {"name": f"{label}-{each}", "url": f"{receiver.url}/{label}/{each}", "format": each}
        must(by, Call("POST", "/hooks", hook | {"repos": [repos], "events": EVENTS}))


def received(receiver: HttpReceiver, label: str) -> list[str]:
    return [
        f"{each.url} {each.headers} {each.body.decode()}".lower()
        for each in list(receiver.posted)
        if each.url.startswith(f"/{label}/")
    ]


def formats_with(receiver: HttpReceiver, label: str, words: str) -> set[str]:
    events = (each for each in received(receiver, label) if words in each)
    return {each.split()[0].rpartition("/")[2] for each in events}


def must(by: Browser, call: Call) -> None:
    got = by.call(1, *call)
    assert got.status < 300, (call, got.status, got.body[:300])


def rest_calls(name: str) -> Iterator[Call]:
    """Yields a call of every route of pull requests."""
    for method, pattern, _, _ in ROUTES:
        comment = IN_CONVERSATION if pattern.startswith("/issues") else ON_LINE
        values = {"number": 1, "review": REVIEW, "comment": comment}
        path = re.sub(r"{(\w+).*?}", lambda part, v=values: str(v.get(part[1], "x")), pattern)
        yield Call(method, f"/api/v3/repos/{name}{path}", None if method == "GET" else {})
    yield Call("GET", f"/api/v3/repos/{name}/commits/waits/pulls")
    yield Call("GET", f"/repos/{name}/reviews")


def graphql_calls(name: str) -> Iterator[Call]:
    """Yields the queries that name a repository or its request, and every mutation of requests."""
    owner, short = name.split("/")
    number = number_of(name)
    ids = {
        "repositoryId": f'"R_{number}"',
        "pullRequestId": f'"PR_{number}_1"',
        "subjectId": f'"PR_{number}_1"',
        "id": f'"IC_{number}_{IN_CONVERSATION}"',
    }
    repository = f'repository(owner: "{owner}", name: "{short}")'
    for query in (
        f"{repository} {{ pullRequest(number: 1) {{ {_FIELDS} }} }}",
        f"{repository} {{ pullRequests(first: 10) {{ nodes {{ {_FIELDS} }} }} }}",
        f"node(id: {ids['pullRequestId']}) {{ ... on PullRequest {{ {_FIELDS} }} }}",
        f"node(id: {ids['repositoryId']}) {{ ... on Repository {{ nameWithOwner }} }}",
        _search(f"repo:{name} is:open"),
    ):
        yield _graphql(f"{{ {query} }}")

    for mutation, field in SCHEMA.mutation_type.fields.items():
        if mutation.endswith("Repository"):
            continue
        inputs = get_named_type(field.args["input"].type).fields
        required = (key for key, each in inputs.items() if str(each.type).endswith("!"))
        values = ids | _INPUTS
        if mutation.endswith("PullRequest"):
            values["id"] = ids["pullRequestId"]
        given = ", ".join(f"{key}: {values[key]}" for key in required)
        yield _graphql(f"mutation {{ {mutation}(input: {{{given}}}) {{ __typename }} }}")


def searches() -> Sequence[Call]:
    """Returns the searches in all repositories."""
    terms = ("author:viewer", "author:chief", "review-requested:viewer")
    return [_graphql(f"{{ {_search(f'is:pr is:open {each}')} }}") for each in terms]


def echoes_of(name: str) -> tuple[str, ...]:
    """Returns the words of a call about this repository that its refusal may repeat."""
    return name, str(number_of(name))


def _search(words: str) -> str:
    return f'search(type: ISSUE, query: "{words}", first: 50) {{ {_FOUND} }}'


def _graphql(query: str) -> Call:
    return Call("POST", "/api/graphql", {"query": query})
