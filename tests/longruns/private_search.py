"""The part of ``private_pages`` about the code search.

Each private repository has a file with its owner's name. One more has only a binary file, which
no visitor's answer may count as left out.
"""

import json
from base64 import b64encode
from urllib.parse import quote

from tests.longruns.private_pulls import Call, must
from tests.support.cluster.lab import Lab
from tests.support.cluster.visitor import Browser, Got
from tests.support.waiting import wait

FOR_EVERYTHING = ("/./", "path:drill", "NOT nothing")


def populate(cluster: Lab, mark: str, admin: Browser) -> None:
    """Waits until an admin finds what the visitors must not."""
    name = cluster.create(f"{mark}/{mark}-binary")
    binary = {"message": "Add", "content": b64encode(b"\0").decode()}
    must(admin, Call("PUT", f"/api/v3/repos/{name}/contents/binary", binary))

    def is_indexed(node: int) -> bool:
        found = json.loads(admin.call(node, "GET", f"/-/search?q={mark}").body)
        is_covered = found.get("files") and not found["uncovered_count"]
        return bool(is_covered and found["skipped"]["binary"])

    for node in (1, 2, 3):
        wait(lambda n=node: is_indexed(n), 60, "an admin finds the private files")


def requests(query: str) -> list[str | Call]:
    """Returns the page and the calls that make this search."""
    asked = f"?q={quote(query, safe='')}"
    return [
        f"/-/search{asked}",
        Call("GET", f"/-/search{asked}"),
        Call("GET", f"/api/v3/search/code{asked}"),
    ]


def guesses(name: str) -> list[str | Call]:
    """Returns the searches for this repository, for its owner, and for its content."""
    owner = name.partition("/")[0]
    queries = f"repo:{name}", f"org:{owner}", owner
    return [each for query in queries for each in requests(query)]


def counts_a_file_as_left_out(got: Got) -> bool:
    """Nothing that a visitor may read is left out."""
    if got.body.startswith(b'{"files"'):
        return any(json.loads(got.body)["skipped"].values())
    return b"Not searched" in got.body
