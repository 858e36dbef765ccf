"""A client that writes statuses, releases and assets during a rolling upgrade, and remembers what
it was told.

It is the only such client of its repository, so the nodes must show exactly what it remembers. The
exception is a write whose outcome is unknown: its status or release may be in either state, and the
client leaves it alone from then on.
"""

import random
import threading
from collections import Counter
from contextlib import suppress
from http.client import HTTPException

from tests.compatibility import metadata
from tests.compatibility.fixtures import restricted

STEPS = ("add_status", "add_release", "add_asset", "edit_release", "delete_asset", "delete_release")
_CYCLE = (*STEPS[:3], "add_status", *STEPS)
"""The client adds twice as much as it deletes, so that some releases and assets survive every
stage. The length is no multiple of three, so that each step reaches each node."""


class NotAcknowledged(Exception):
    """The write was aborted, or its outcome is unknown."""


class Publisher:
    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = name
        self.turn = threading.Lock()
        """Held during a write. Holding it pauses the client."""
        self.statuses = {}
        """The statuses by commit and description."""
        self.releases = {}
        """The releases by tag."""
        self.assets = {}
        """The assets by tag and ID."""
        self.unknown = set()
        """The descriptions and tags whose last write has an unknown outcome."""
        self.outcomes = Counter()
        """The writes by outcome."""
        self.nodes = Counter()
        """The acknowledged writes by node."""
        self.steps = Counter()
        """The acknowledged writes by step."""
        self._node = 0
        self._number = 0
        self._commit = ""

    def write(self, nodes, commit):
        """Takes the next step through the one of ``nodes`` that follows the last.
        New data refers to ``commit``."""
        with self.turn, suppress(NotAcknowledged):
            self._number += 1
            self._node = min(nodes, key=lambda node: (node <= self._node, node))
            step = _CYCLE[self._number % len(_CYCLE)]
            self._commit = commit if step == "edit_release" or not self._commit else self._commit
            if getattr(self, step)(f"{step}-{self._number}"):
                self.steps[step] += 1

    def add_status(self, word):
        asked = {
            "state": random.choice(("pending", "success", "failure")),
            "context": random.choice("ab"),
            "description": word,
        }
        statuses = self.statuses.setdefault(self._commit, {})
        statuses[word] = self._request(word, "POST", f"/statuses/{self._commit}", asked)
        return word

    def add_release(self, tag):
        asked = {
            "tag_name": tag,
            "target_commitish": self._commit,
            "body": f"Größe {tag}",
            "draft": random.random() < 0.5,
        }
        self.releases[tag] = self._request(tag, "POST", "/releases", asked)
        self.assets[tag] = {}
        return tag

    def add_asset(self, word):
        tag = self._choose(self.releases)
        if tag:
            content = random.randbytes(2000)
            asset = self._request(
                tag, "POST", f"/releases/{self.releases[tag]['id']}/assets?name={word}", content
            )
            assert asset["name"] == word, asset
            assert asset["digest"] == metadata.digest(content), asset
            del asset["browser_download_url"]  # it changes when a draft is published
            self.assets[tag][asset["id"]] = asset
        return tag

    def edit_release(self, word):
        tag = self._choose(self.releases)
        if tag:
            old = self.releases[tag]
            self.releases[tag] = new = self._request(
                tag, "PATCH", f"/releases/{old['id']}", {"name": word, "draft": False}
            )
            assert all(
                new[field] == old[field]
                for field in ("id", "tag_name", "body", "created_at", "author")
            ), (old, new)
        return tag

    def delete_asset(self, word):
        tag = self._choose(tag for tag, assets in self.assets.items() if assets)
        if tag:
            asset = random.choice(list(self.assets[tag]))
            self._request(tag, "DELETE", f"/releases/assets/{asset}")
            del self.assets[tag][asset]
        return tag

    def delete_release(self, word):
        tag = self._choose(self.releases)
        if tag:
            self._request(tag, "DELETE", f"/releases/{self.releases[tag]['id']}")
            del self.releases[tag], self.assets[tag]
        return tag

    def _choose(self, tags):
        return random.choice([tag for tag in tags if tag not in self.unknown] or [None])

    def _request(self, subject, method, path, body=None):
        response = None
        with suppress(OSError, HTTPException):
            response = self.cluster.http(
                self._node, method, f"/api/v3/repos/{self.name}{path}", body
            )
        if response is None or response.status in (502, 504):
            self.unknown.add(subject)
            self.outcomes["unknown"] += 1
            raise NotAcknowledged
        if response.status == 503:
            self.outcomes["refused"] += 1
            raise NotAcknowledged
        assert response.status in (200, 201, 204), (self._node, method, path, response.body)
        assert not isinstance(body, dict) or restricted(response.body, body) == body, (
            body,
            response.body,
        )
        self.outcomes["acknowledged"] += 1
        self.nodes[self._node] += 1
        return response.body and metadata.portable(response.body, self.name)


def check_nodes(publisher, nodes):
    """Checks that all nodes show the same statuses, releases and assets, and that these are what
    the client was told."""
    with publisher.turn:
        shown = {
            node: metadata.stored(publisher.cluster, node, publisher.name, publisher.statuses)
            for node in nodes
        }
        for node, found in shown.items():
            _check_statuses(publisher, node, found)
            _check_releases(publisher, node, found)
            _check_equal(shown[nodes[0]], found, f"node-{nodes[0]} and node-{node} differ")


def _check_statuses(publisher, node, found):
    for commit, told in publisher.statuses.items():
        statuses = found["statuses"][commit]
        known = [
            each for each in reversed(statuses) if each["description"] not in publisher.unknown
        ]
        _check_equal(list(told.values()), known, f"node-{node} has other statuses of {commit}")
        states = set({each["context"]: each["state"] for each in reversed(statuses)}.values())
        if "failure" in states:
            combined = "failure"
        elif states == {"success"}:
            combined = "success"
        else:
            combined = "pending"
        assert found["combined"][commit]["state"] == combined, (node, commit)


def _check_releases(publisher, node, found):
    def in_order(releases):
        return sorted(
            (each for each in releases if each["tag_name"] not in publisher.unknown),
            key=lambda each: each["id"],
        )

    told = (
        {field: value for field, value in release.items() if field != "updated_at"}
        | {"assets": [*publisher.assets[tag].values()]}
        for tag, release in publisher.releases.items()
    )
    _check_equal(in_order(told), in_order(found["releases"]), f"node-{node} has other releases")
    digests = {
        str(asset["id"]): asset["digest"]
        for release in found["releases"]
        for asset in release["assets"]
    }
    assert found["assets"] == digests, f"node-{node} sends other assets"


def _check_equal(expected, found, problem):
    """Compares the fields that both values have, because either may come from the newer release."""
    expected, found = restricted(expected, found), restricted(found, expected)
    assert found == expected, f"{problem}:\n{metadata.difference(expected, found)}"
