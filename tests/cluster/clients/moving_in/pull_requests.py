"""Fills the organization with pull requests of every kind.

Each has an origin, a discussion and an ending. ``KINDS`` pairs origins with endings, and is gone
through in rounds. The discussions shift by one in each round, so a large run has most combinations.
"""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import cycle

from tests.cluster.clients.moving_in.clients import AT_ONCE
from tests.cluster.clients.moving_in.organization import (
    API,
    BLOCKED,
    CODE_OWNERS,
    DELETED,
    NAMESAKE,
    OUTSIDER,
    OWNER,
    REPOSITORIES,
    WEB,
    Organization,
)
from tests.cluster.clients.moving_in.texts import BODIES, LONGEST, TITLES
from tests.support.cluster.harness import git
from tests.support.cluster.people import History
from tests.support.waiting import wait

ROUTE = f"/repos/{WEB}"
ADDED = 12
REMOVED = 20
KEPT = 13
"""Lines of the first diff: one on the new side, one on the old side, and one of the context."""

_WRITERS = ("dana", "J.Doe_2", NAMESAKE, "colin", BLOCKED)
_FORKERS = (OUTSIDER, "aude", DELETED)
"""The forks of all but the first are deleted."""
_MERGING = threading.Lock()
"""Gitea fails a merge if its base moves meanwhile."""


def build(acme: Organization, size):
    """Founds the organization, with ``size`` pull requests in ``WEB`` and two in ``API``."""
    acme.found()
    pulls = [Pull(acme, index, size) for index in range(size)]
    _write_history(pulls).write(acme.folder / "work.git")
    _push_branches(acme, pulls)
    # They are opened in order, which gives them their numbers, and only a few ahead of their ends.
    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(Pull.play, map(Pull.open, pulls), buffersize=AT_ONCE))
    _finish(acme)


def attachments_among(acme, size):
    return 2 * sum(Pull(acme, index, size).discussion is attachments for index in range(size))


def requests_among(acme, pulls):
    """Counts the requests for reviews that the open ones are waiting for."""
    opened = (number for number, pull in pulls.items() if pull["state"] == "open")
    lists = (acme.admin.pages(f"{ROUTE}/pulls/{number}/reviews") for number in opened)
    return sum(each["state"] == "REQUEST_REVIEW" for reviews in lists for each in reviews)


def _finish(acme):
    acme[OUTSIDER].call("POST", f"{ROUTE}/issues", title="The last number is an issue's")
    for head in ("first/0", "first/1"):
        acme["dana"].call("POST", f"/repos/{API}/pulls", title="Private", head=head, base="main")
    acme["cora"].call("POST", f"/repos/{API}/pulls/1/reviews", event="APPROVED", body="Secret")
    acme["dana"].call("POST", f"/repos/{API}/pulls/1/merge", Do="squash")

    for name in _FORKERS[1:]:
        acme[name].call("DELETE", f"/repos/{name}/web")
    acme.protect()
    acme.see_off()


class Pull:
    """One pull request. It changes a file of its own, so that it conflicts with no other."""

    def __init__(self, acme, index, size):
        round_, place = divmod(index, len(KINDS))
        self.acme = acme
        self.index = index
        self.kind = KINDS[place]
        self.discussion = DISCUSSIONS[(place + round_) % len(DISCUSSIONS)]
        self.author = self.kind.author or _WRITERS[index % len(_WRITERS)]
        self.path = f"src/part_{index}.py"
        self.odd_path = f"{'docs' if index % 4 == 0 else 'misc'}/ä b#{index}.md"
        self.branch = f"topic/{index}" if index % 5 else f"für-{index}+#"
        self.repository = f"{self.author}/web" if self.kind.origin == "fork" else WEB
        self.number = index + 1 + sum(map(_follows_an_issue, range(index + 1)))
        self._texts = cycle(BODIES[index % len(BODIES) :] + BODIES[: index % len(BODIES)])

        # After each merge, Gitea examines all open pull requests of the base.
        is_recent = index >= size - len(KINDS)
        usual = "main" if is_recent or not self.kind.stays_open else "develop"
        self.base = f"base/{index}" if self.kind.has_own_base else usual

    @property
    def route(self):
        return f"{ROUTE}/pulls/{self.number}"

    @property
    def work(self):
        return self.acme.folder / "work.git"

    def text(self):
        return next(self._texts)

    def play(self):
        self.discussion(self)
        for step in self.kind.ending:
            step(self)

    def open(self):
        if _follows_an_issue(self.index):
            self.acme[OUTSIDER].call("POST", f"{ROUTE}/issues", title="A bug", body="It breaks.")
        author = self.acme[self.author]
        title = self.kind.prefix + TITLES[self.index % len(TITLES)]
        body = "" if self.index % 10 == 9 else self.text()
        if self.kind.origin == "agit":
            self._push("first")
            opened = author.call("PATCH", self.route, title=title, body=body)
        else:
            head = self.branch if self.repository == WEB else f"{self.author}:{self.branch}"
            fields = {"title": title, "body": body, "head": head, "base": self.base}
            opened = author.call("POST", f"{ROUTE}/pulls", **fields)
        assert opened["number"] == self.number
        return self

    def revise(self, version):
        """Pushes another version, and waits until Gitea has noticed."""
        self._push(version)
        wanted = git("rev-parse", f"{version}/{self.index}", cwd=self.work).out.strip()
        ref = f"{ROUTE}/git/refs/pull/{self.number}/head"
        wait(lambda: self.acme[OWNER].get(ref)[0]["object"]["sha"] == wanted, 60, "the head moves")

    def _push(self, version):
        source = f"{version}/{self.index}"
        if self.kind.origin == "agit":
            arguments = [f"{source}:refs/for/{self.base}/t{self.index}", "-o", "force-push=true"]
        else:
            arguments = [f"+{source}:refs/heads/{self.branch}"]
        self.acme[self.author].push(self.work, self.repository, *arguments)

    def say(self, name, text=None):
        route = f"{ROUTE}/issues/{self.number}/comments"
        return self.acme[name].call("POST", route, body=text or self.text())["id"]

    def review(self, name, event, *comments, text=None):
        body = self.text() if text is None else text
        fields = {"event": event, "body": body, "comments": comments}
        return self.acme[name].call("POST", f"{self.route}/reviews", **fields)["id"]

    def on(self, line, *, side="new", path=""):
        return {"path": path or self.path, "body": self.text(), f"{side}_position": line}

    def attach(self, name, route):
        fields = {"attachment": ("trace.txt", b"A trace")}
        answer = self.acme[name].request("POST", f"{ROUTE}/{route}/assets", fields=fields)
        return answer.json()["browser_download_url"]


def _follows_an_issue(index):
    return index % 7 == 2


# ---------------------------------------------------------------- discussions


def silence(pull):
    pass


def comments(pull):
    for name in ("rita", pull.author, OUTSIDER, NAMESAKE, DELETED):
        pull.say(name)
    edited = pull.say("dana")
    pull.acme["dana"].call("PATCH", f"{ROUTE}/issues/comments/{edited}", body="Edited")
    deleted = pull.say("dana")
    pull.acme["dana"].call("DELETE", f"{ROUTE}/issues/comments/{deleted}")


def both_sides(pull):
    lines = pull.on(ADDED), pull.on(REMOVED, side="old"), pull.on(KEPT)
    pull.review("rita", "COMMENT", *lines, pull.on(1, path=pull.odd_path), text="")
    pull.review("rita", "APPROVED", text="")


def attachments(pull):
    pull.attach(pull.author, f"issues/{pull.number}")
    comment = pull.say("rita")
    url = pull.attach("rita", f"issues/comments/{comment}")
    pull.acme["rita"].call("PATCH", f"{ROUTE}/issues/comments/{comment}", body=f"[Trace]({url})")


def changed_minds(pull):
    pull.review("rita", "REQUEST_CHANGES", pull.on(ADDED))
    pull.review("rita", "APPROVED")
    pull.review("rolf", "APPROVED")
    pull.review("rolf", "REQUEST_CHANGES")


def threads(pull):
    """A reply in the browser joins the review that it answers. One through the API is a review."""
    first = pull.review("rita", "COMMENT", pull.on(ADDED), pull.on(REMOVED, side="old"))
    for side, line in (("proposed", ADDED), ("previous", REMOVED)):
        pull.acme.browser(pull.author).submit(
            f"/{WEB}/pulls/{pull.number}/files/reviews/comments",
            origin="timeline",
            content=pull.text(),
            path=pull.path,
            side=side,
            line=line,
            reply=first,
            single_review="true",
        )
    pull.review("maya", "COMMENT", pull.on(ADDED), text="")
    listed = pull.acme[OWNER].get(f"{pull.route}/reviews/{first}/comments")
    resolve(pull.acme, min(each["id"] for each in listed))


def resolve(acme, comment):
    fields = {"origin": "timeline", "action": "Resolve", "comment_id": comment}
    acme.browser("rita").submit(f"/{WEB}/issues/resolve_conversation", **fields)


def dismissals(pull):
    for name, event in (("rolf", "REQUEST_CHANGES"), ("rita", "APPROVED")):
        review = pull.review(name, event, pull.on(KEPT))
        route = f"{pull.route}/reviews/{review}/dismissals"
        pull.acme[OWNER].call("POST", route, message="No longer relevant")


def outdated(pull):
    """The push changes one line, and moves the other."""
    pull.review("rita", "APPROVED", pull.on(ADDED), pull.on(KEPT))
    pull.revise("second")
    pull.review("maya", "COMMENT", pull.on(1))


def pending(pull):
    """The import uses the owner's token, to which Gitea shows the owner's draft."""
    pull.review("rita", "APPROVED")
    for name in (OWNER, "maya"):
        pull.review(name, "PENDING", pull.on(ADDED) | {"body": "Unsent"}, text="Unsent")


def strangers(pull):
    for name, event in (
        (DELETED, "APPROVED"),
        (OUTSIDER, "REQUEST_CHANGES"),
        (NAMESAKE, "APPROVED"),
    ):
        pull.review(name, "COMMENT" if name == pull.author else event, pull.on(ADDED))


def requests(pull):
    route = f"{pull.route}/requested_reviewers"
    pull.acme[OWNER].call("POST", route, reviewers=["maya", "rolf"], team_reviewers=["developers"])
    pull.review("maya", "APPROVED")


DISCUSSIONS = (
    both_sides,
    comments,
    threads,
    changed_minds,
    outdated,
    attachments,
    dismissals,
    pending,
    strangers,
    requests,
    silence,
)


# ---------------------------------------------------------------- endings


def merge(method, pull, **fields):
    def is_merged():
        pull.acme[OWNER].get(pull.route)  # this starts the test for conflicts
        answer = pull.acme["maya"].request("POST", f"{pull.route}/merge", {"Do": method} | fields)
        assert answer.status in (200, 405), answer.data
        return answer.status == 200

    with _MERGING:
        wait(is_merged, 60, f"#{pull.number} is merged by {method}")


def merge_by_hand(pull):
    head = pull.acme[OWNER].get(pull.route)["head"]["sha"]
    pull.acme["maya"].push(pull.work, WEB, f"{head}:refs/heads/{pull.base}")
    merge("manually-merged", pull, MergeCommitID=head)


def close(pull):
    pull.acme[OWNER].call("PATCH", pull.route, state="closed")


def reopen(pull):
    pull.acme[OWNER].call("PATCH", pull.route, state="open")


def force_push(pull):
    """No ref reaches the reviewed commit afterwards."""
    pull.review("rolf", "COMMENT", pull.on(ADDED))
    pull.revise("rewritten")


def delete_branch(pull):
    pull.acme[OWNER].push(pull.work, WEB, f":refs/heads/{pull.branch}")


def delete_base(pull):
    pull.acme[OWNER].call("DELETE", f"{ROUTE}/branches/{pull.base}")


def reuse_branch(pull):
    """The branch moves on, and the pull request does not."""
    pull.acme[OWNER].push(pull.work, WEB, f"+rewritten/{pull.index}:refs/heads/{pull.branch}")


def change_base(pull):
    pull.acme[OWNER].call("PATCH", pull.route, base="release/1")


def make_conflict(pull):
    pull.acme[OWNER].push(pull.work, WEB, f"rewritten/{pull.index}:refs/heads/{pull.base}")


def talk_at_length(pull):
    """Comments and reviews need more than a page. One round of this is enough."""
    if pull.index < len(KINDS):
        pull.say("rita", LONGEST)
        for number in range(52):
            pull.say("dana", f"Comment {number}")
            pull.review("rita", "COMMENT", text=f"Review {number}")


def talk_afterwards(pull):
    pull.say(OUTSIDER)


@dataclass(frozen=True)
class Kind:
    origin: str
    """``branch``, ``fork`` or ``agit``."""
    ending: tuple[Callable[[Pull], None], ...] = ()
    author: str = ""
    prefix: str = ""
    has_own_base: bool = False

    @property
    def stays_open(self):
        return set(self.ending) <= {force_push, talk_at_length} or reopen in self.ending


_merge = partial(merge, "merge")
_squash = partial(merge, "squash")
_rebase = partial(merge, "rebase")

KINDS = (
    Kind("branch"),
    Kind("branch", (_merge, talk_afterwards)),
    Kind("fork", author=OUTSIDER),
    Kind("branch", (close,)),
    Kind("agit", author="aude"),
    Kind("branch", (_squash, delete_branch)),
    Kind("branch", prefix="WIP: "),
    Kind("branch", (_rebase,)),
    Kind("fork", (_merge,), author=OUTSIDER),
    Kind("branch", (partial(merge, "rebase-merge"), delete_branch)),
    Kind("branch", (force_push,)),
    Kind("branch", (partial(merge, "fast-forward-only"),), has_own_base=True),
    Kind("fork", (close,), author=OUTSIDER),
    Kind("branch", (merge_by_hand,), has_own_base=True),
    Kind("fork", author="aude"),
    Kind("fork", (_squash,), author=DELETED),
    Kind("branch", (close, delete_branch)),
    Kind("agit", (force_push, _squash), author=OUTSIDER),
    Kind("branch", author=DELETED),
    Kind("branch", (close, delete_base), has_own_base=True),
    Kind("agit", (close,), author="dana"),
    Kind("branch", (_merge, delete_base, delete_branch), has_own_base=True),
    Kind("branch", (close, reopen), author=NAMESAKE),
    Kind("branch", (_squash, reuse_branch)),
    Kind("fork", (close,), author="aude"),
    Kind("branch", (change_base,), has_own_base=True),
    Kind("branch", (force_push, close, reuse_branch)),
    Kind("branch", (make_conflict,), has_own_base=True),
    Kind("fork", author=DELETED, prefix="[WIP] "),
    Kind("branch", (talk_at_length,)),
)


# ---------------------------------------------------------------- commits


def _write_history(pulls):
    """The branches ``first/N``, ``second/N`` and ``rewritten/N`` are the versions of a change."""
    history = History()
    files = {pull.path: _file(_lines(pull)) for pull in pulls}
    root = history.commit("Begin", files | {".gitea/CODEOWNERS": CODE_OWNERS})
    for pull in pulls:
        lines = _lines(pull)
        first = f"first/{pull.index}"
        lines[3:3] = ["inserted", "so that the sides have different numbers"]
        lines[ADDED - 1] = f"changed in part {pull.index}"
        history.commit("Change a line", {pull.path: _file(lines)}, branch=first, onto=root)
        del lines[REMOVED + 1]
        files = {pull.path: _file(lines), pull.odd_path: "A note\n"}
        tip = history.commit("Remove a line\n\nSee #1.", files, branch=first, by="Zoë")

        lines[ADDED - 1] = "corrected"
        files[pull.path] = _file(["a new first line", *lines])
        history.commit("Correct it", files, branch=f"second/{pull.index}", onto=tip)
        lines[ADDED - 1] = "rewritten"
        files[pull.path] = _file(lines)
        history.commit("Begin again", files, branch=f"rewritten/{pull.index}", onto=root)
    return history


def _lines(pull):
    return [f"line {number} of part {pull.index}" for number in range(1, 31)]


def _file(lines):
    return "".join(f"{line}\n" for line in lines)


def _push_branches(acme, pulls):
    owner = acme[OWNER]
    work = acme.folder / "work.git"
    for repository in REPOSITORIES:
        owner.push(work, repository, "main")
    owner.push(work, API, "first/0", "first/1")
    owner.call("PATCH", ROUTE, has_pull_requests=True, allow_manual_merge=True)

    branches = {WEB: []}
    for name in _FORKERS:
        acme[name].call("POST", f"{ROUTE}/forks", name="web")
        acme.shorten_hooks(f"{name}/web")
        branches[f"{name}/web"] = []
    for base in sorted({"develop", "release/1", *(pull.base for pull in pulls)} - {"main"}):
        branches[WEB].append(f"main:refs/heads/{base}")
    for pull in pulls:
        if pull.kind.origin != "agit":
            branches[pull.repository].append(f"first/{pull.index}:refs/heads/{pull.branch}")
    for repository, refspecs in branches.items():
        acme.admin.push(work, repository, *refspecs)
