"""The pull requests of one project. Each call looks first, so that it can be repeated."""

import time
from dataclasses import dataclass, field
from math import inf


@dataclass
class Request:
    """What was acknowledged about a request, and when."""

    number: int
    opened_at: float
    merged_at: float = inf
    comments: dict[int, float] = field(default_factory=dict)


class Pulls:
    def __init__(self, project, client):
        self.by_branch = {}
        self._project = project
        self._client = client

    def open(self, url, ref):
        head = ref.removeprefix("refs/heads/")
        found = self._call(url, "GET", f"pulls?head={head}")
        wish = {"title": f"Add {head}", "head": head, "base": "main"}
        number = (found[0] if found else self._call(url, "POST", "pulls", wish))["number"]
        self.by_branch[ref] = Request(number, time.monotonic())

    def comment(self, url, ref, runner, text):
        request = self.by_branch[ref]
        path = self._path(f"issues/{request.number}/comments")
        request.comments[runner.call(url, "POST", path, {"body": text})["id"]] = time.monotonic()

    def merge(self, url, ref, commit):
        """The commit must be on top of ``main``, which then moves to that very commit."""
        request = self.by_branch[ref]
        path = f"pulls/{request.number}"
        if not self._call(url, "GET", path)["merged"]:
            self._call(url, "PUT", f"{path}/merge", {"merge_method": "rebase", "sha": commit})
        request.merged_at = time.monotonic()

    def losses(self, url, before):
        for ref, request in self.by_branch.copy().items():
            if request.opened_at >= before:
                continue
            name = f"{self._project.name}#{request.number}"
            shown = self._call(url, "GET", f"pulls/{request.number}")
            if f"refs/heads/{shown['head']['ref']}" != ref:
                yield f"{name} is not the request for {ref}"
            if request.merged_at < before and not shown["merged"]:
                yield f"{name} is not merged"
            comments = self._call(url, "GET", f"issues/{request.number}/comments")
            due = {each for each, at in request.comments.copy().items() if at < before}
            for missing in sorted(due.difference(each["id"] for each in comments)):
                yield f"{name} lacks the comment {missing}"

    def _call(self, url, method, rest, body=None):
        return self._client.call(url, method, self._path(rest), body)

    def _path(self, rest):
        return f"/api/v3/repos/{self._project.name}/{rest}"
