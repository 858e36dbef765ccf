"""The part of ``private_pages`` about links in texts.

A comment in a public repository names a private group, a commit that a force push has removed, and
a word that matches an autolink of the repository's owner. Beside each stands a wrong guess.
"""

import re
from collections.abc import Iterator
from contextlib import closing

from node.cli.diagnose.drill.push import ZERO, Fate, commit
from tests.longruns.private_pulls import Call, must
from tests.support.cluster.lab import Lab
from tests.support.cluster.visitor import Browser

NAME = "town/notices"
PAGE = f"/{NAME}/pull/1"

Guesses = list[tuple[str, str]]
"""Pairs of a word that stands for something private, and one that stands for nothing."""


def populate(cluster: Lab, mark: str, admin: Browser) -> Guesses:
    """No visitor has a role in this repository."""
    cluster.create(NAME)
    with closing(cluster.client(1, NAME)) as client:
        base, pack = commit(ZERO, "for everybody")
        removed, removed_pack = commit(base, mark)
        pushes = [
            client.push("refs/heads/main", ZERO, base, pack),
            client.push("refs/heads/topic", ZERO, *commit(base, "for everybody!")),
            client.push("refs/heads/removed", ZERO, removed, removed_pack),
        ]
    assert all(each.fate is Fate.ACKNOWLEDGED for each in pushes), pushes
    must(admin, Call("DELETE", f"/api/v3/repos/{NAME}/git/refs/heads/removed"))
    records = {
        "insiders": {"kind": "group", "members": {"chief": "read"}},
        "town": {"autolinks": {"IN-": {"url": f"https://{mark}.example/<num>"}}},
        NAME: {"public": True},
    }
    must(admin, Call("PATCH", "/access", records))

    guesses = [
        ("@chief", "@thief"),
        ("@insiders", "@outsider"),
        (removed, removed[::-1]),
        (removed[:9], removed[8::-1]),
        ("IN-1", "ON-1"),
    ]
    body = "\n\n".join(word for pair in guesses for word in pair)
    opened = {"title": "Notice", "body": body, "head": "topic", "base": "main"}
    must(admin, Call("POST", f"/api/v3/repos/{NAME}/pulls", opened))
    return guesses


def told_apart(guesses: Guesses, page: bytes) -> Iterator[str]:
    """Yields the right guesses that the page shows in another way than the wrong ones."""
    paragraphs = re.findall("<p>(.*?)</p>", page.decode())

    def shown(word: str) -> str:
        (html,) = (each for each in paragraphs if re.sub("<.*?>", "", each) == word)
        return html.replace(word.removeprefix("@"), "")

    return (right for right, wrong in guesses if shown(right) != shown(wrong))
