"""Reads everything that GitHub's API shows of a repository's statuses and releases, in a form that
can be compared."""

import hashlib
import json
import re
from difflib import unified_diff
from itertools import count, islice
from operator import itemgetter

from tests.compatibility.fixtures import restricted

PAGE = 100
DELETED_TAG = "v0.9"
"""Its release stayed published up to 0.10.0, and now counts as a draft."""


def stored(cluster, node, name, commits):
    """Returns the statuses of ``commits``, the releases and the digests of the downloaded assets.
    URLs in the result contain neither the node's address nor the repository's name, because both
    may change."""
    api = f"/api/v3/repos/{name}"
    releases = _pages(cluster, node, f"{api}/releases")
    latest = cluster.served(node, f"{api}/releases/latest")
    assert latest.status in (200, 404), latest
    found = {
        "statuses": {
            commit: _pages(cluster, node, f"{api}/commits/{commit}/statuses") for commit in commits
        },
        "combined": {
            commit: _combined(cluster, node, f"{api}/commits/{commit}/status") for commit in commits
        },
        "releases": releases,
        "latest": latest.body.get("id"),
        "assets": {
            str(asset["id"]): _digest(cluster, node, api, asset)
            for each in releases
            for asset in each["assets"]
        },
    }
    return portable(found, name)


def check(cluster, node, name, expected):
    """Checks that the node shows what ``stored`` has returned earlier.
    Later releases may add fields."""
    found = stored(cluster, node, name, expected["statuses"])
    if any(each["tag_name"] == DELETED_TAG for each in expected["releases"]):
        found["releases"], withheld = _without_deleted_tag(found["releases"])
        others, published = _without_deleted_tag(expected["releases"])
        expected = expected | {"releases": others}
        assert withheld["draft"]
        assert withheld["tag_missing"]
        for field in ("id", "created_at", "target_commitish"):
            assert withheld[field] == published[field], field
    found = restricted(found, expected)
    for part in expected:
        assert found[part] == expected[part], (
            f"{part} of {name} on node-{node}:\n{difference(expected[part], found[part])}"
        )


def portable(answer, name="OWNER/REPO"):
    """Removes the node's address and the repository's name from the URLs in an answer."""
    return json.loads(
        re.sub(r"http://127\.0\.0\.1:\d+", "", json.dumps(answer)).replace(
            f"/{name}/", "/OWNER/REPO/"
        )
    )


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def difference(*values):
    return "\n".join(
        islice(
            unified_diff(
                *(json.dumps(each, indent=1, sort_keys=True).splitlines() for each in values),
                lineterm="",
            ),
            100,
        )
    )


def _without_deleted_tag(releases):
    """Returns the other releases, and that of ``DELETED_TAG``."""
    (release,) = (each for each in releases if each["tag_name"] == DELETED_TAG)
    return [each for each in releases if each is not release], release


def _pages(cluster, node, path):
    found = []
    for number in count(1):
        page = cluster.read(node, f"{path}?per_page={PAGE}&page={number}")
        found += page
        if len(page) < PAGE:
            break
    return found


def _combined(cluster, node, path):
    """Omits the summary of the repository, which changes with every write.
    The order of the contexts is unspecified."""
    found = {
        key: value
        for key, value in cluster.read(node, f"{path}?per_page={PAGE}").items()
        if key != "repository"
    }
    return found | {"statuses": sorted(found["statuses"], key=itemgetter("id"))}


def _digest(cluster, node, api, asset):
    return digest(
        cluster.read(
            node, f"{api}/releases/assets/{asset['id']}", {"Accept": "application/octet-stream"}
        )
    )
