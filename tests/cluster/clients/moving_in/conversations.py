"""Reads pull requests from either server, into values that are equal if the move was faithful."""

import re
import tempfile
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from pathlib import Path

from tests.cluster.clients.moving_in.clients import AT_ONCE
from tests.support.cluster.harness import git

_VERDICTS = {"APPROVED": "APPROVED", "REQUEST_CHANGES": "CHANGES_REQUESTED", "COMMENT": "COMMENTED"}
"""Gitea also lists unsent reviews, and requests for one."""
_RESOLVER = re.compile(r"Resolved</span> by\s+(?:<[^>]*>)*([\w.-]+)")


def differences(there, here):
    """Returns a line for each field that differs, which is easier to read than a diff of both."""
    lines = [f"#{number} is only on one side" for number in there.keys() ^ here.keys()]
    for number in sorted(there.keys() & here.keys()):
        for field, wanted in there[number].items():
            found = here[number][field]
            if isinstance(wanted, list) and len(wanted) == len(found):
                pairs = zip(wanted, found, strict=True)
            else:
                pairs = [(wanted, found)]
            lines += [f"#{number} {field}: {a!r:.600} != {b!r:.600}" for a, b in pairs if a != b]
    return lines


def in_gitea(client, repository, login_here, numbers=None):
    """``login_here`` gives the name under which the cluster should show a person."""
    route = f"/repos/{repository}"
    numbers = numbers or [each["number"] for each in client.pages(f"{route}/pulls", state="all")]
    with tempfile.TemporaryDirectory() as folder:
        clone = Path(folder)
        git("clone", "--quiet", "--mirror", client.remote(repository), ".", cwd=clone)
        return for_each(partial(_from_gitea, client, route, clone, login_here), numbers)


def in_cluster(client, repository, numbers):
    return for_each(partial(_from_cluster, client, repository), numbers)


def for_each(function, numbers):
    """Calls the function side by side, and returns its results by number."""
    with ThreadPoolExecutor(AT_ONCE) as pool:
        return dict(zip(numbers, pool.map(function, numbers), strict=True))


def _from_gitea(client, repository, clone, login_here, number):
    route = f"{repository}/pulls/{number}"
    pull = client.get(route)  # the list does not say who has merged it
    timeline = client.get(f"{repository}/issues/{number}/timeline")
    events = [each for each in timeline if each]  # Gitea sends null for one that it cannot show
    sent = {each["review_id"]: each["created_at"] for each in events if each["type"] == "review"}
    dismissals = [each for each in events if each["type"] == "dismiss_review"]
    dismissed = {each["review_id"] for each in dismissals}
    reviews = [each for each in client.pages(f"{route}/reviews") if each["state"] in _VERDICTS]

    lines = []
    resolvers = []
    for review in (each for each in reviews if each["comments_count"]):
        for comment in client.get(f"{route}/reviews/{review['id']}/comments"):
            side = "RIGHT" if comment["position"] else "LEFT"
            line = comment["position"] or comment["original_position"]
            place = comment["path"], side, line, review["commit_id"]
            lines.append((comment["id"], place, comment))
            if comment["resolver"]:
                resolvers.append(comment["resolver"]["login"])
    # Gitea shows all comments on one line as a thread.
    threads = {}
    for _, place, comment in sorted(lines):
        threads.setdefault(place, []).append(comment)

    # The reason for a dismissal becomes a comment.
    said = client.get(f"{repository}/issues/{number}/comments")
    comments = sorted(said + dismissals, key=lambda each: each["id"])
    # The API's ``head`` follows the branch, and its list of commits fails if the base is gone.
    change = f"{pull['merge_base']}..refs/pull/{number}/head"
    commits = git("rev-list", "--topo-order", change, cwd=clone).out.split()
    sizes = git("diff", "--numstat", "-z", change, cwd=clone).out.split("\0")[:-1]
    files = [each.split("\t") for each in sizes]
    return _common(pull, login_here) | {
        "base": pull["base"]["label"],
        "head": commits[0],
        "commits": sorted(commits),
        "files": sorted((path, int(added), int(removed)) for added, removed, path in files),
        "comments": [_text(each, login_here) for each in comments],
        "edited": [_time(each["updated_at"]) for each in comments],
        "reviews": [
            (
                login_here(each["user"]["login"]),
                "DISMISSED" if each["id"] in dismissed else _VERDICTS[each["state"]],
                each["commit_id"],
                _time(sent[each["id"]]),
                each["body"],
            )
            for each in reviews
        ],
        "threads": sorted(_thread(*each, login_here) for each in threads.items()),
        "resolvers": resolvers,
    }


def _from_cluster(client, repository, number):
    route = f"/repos/{repository}/pulls/{number}"
    pull = client.get(route)
    comments = client.pages(f"/repos/{repository}/issues/{number}/comments")
    reviews = client.pages(f"{route}/reviews")
    lines = client.pages(f"{route}/comments")
    assert all(each["imported"] for each in (pull, *comments, *reviews, *lines)), route

    threads = {}
    for comment in lines:
        threads.setdefault(comment.get("in_reply_to_id", comment["id"]), []).append(comment)
    # The API does not say whether a thread is resolved. This is the page's path in Gitea.
    page = client.page(f"/{repository}/pulls/{number}")
    files = client.pages(f"{route}/files")
    return _common(pull, str) | {
        "base": pull["base"]["ref"],
        "head": pull["head"]["sha"],
        "commits": sorted(each["sha"] for each in client.pages(f"{route}/commits")),
        "files": sorted((each["filename"], each["additions"], each["deletions"]) for each in files),
        "comments": [_text(each, str) for each in comments],
        "edited": [_time(each["updated_at"]) for each in comments],
        "reviews": [
            (
                each["user"]["login"],
                each["imported_state"],
                each["commit_id"],
                _time(each["submitted_at"]),
                each["body"],
            )
            for each in reviews
        ],
        "threads": sorted(_thread(_place(each[0]), each, str) for each in threads.values()),
        "resolvers": _RESOLVER.findall(page),
    }


def _common(pull, login):
    return {
        "title": pull["title"],
        "body": pull["body"] or "",
        "author": login(pull["user"]["login"]),
        "state": "merged" if pull["merged"] else pull["state"],
        "draft": pull["draft"],
        "created": _time(pull["created_at"]),
        "ended": _time(pull["merged_at"] or pull["closed_at"]),
        "merger": pull["merged_by"] and login(pull["merged_by"]["login"]),
        "merge_commit": pull["merge_commit_sha"],
    }


def _place(comment):
    fields = ("path", "side", "original_line", "original_commit_id")
    return tuple(comment[field] for field in fields)


def _thread(place, comments, login):
    """The last line of a hunk is the one that was commented on. In Gitea, a push or a resolution
    changes the time of a comment's last edit, so that time is left out."""
    code = comments[0]["diff_hunk"].rpartition("\n")[2]
    return *place, code, [_text(each, login) for each in comments]


def _text(comment, login):
    return login(comment["user"]["login"]), _time(comment["created_at"]), comment["body"]


def _time(text):
    return text and int(datetime.fromisoformat(text).timestamp())
