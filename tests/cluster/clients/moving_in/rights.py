"""Has everybody try the same actions on a server, and notes which of them succeed."""

from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from tests.cluster.clients.moving_in.clients import Client
from tests.cluster.clients.moving_in.organization import API, NOTES, OWNER, REPOSITORIES, WEB
from tests.support.cluster.harness import git
from tests.support.values.ssh import ssh_command
from tests.support.waiting import wait

WIKI = f"{NOTES}.wiki"
_REFUSALS = (401, 403, 404, 405, 422)


@dataclass
class Server:
    admin: Client
    """It writes the changes that people try to approve and merge."""
    people: dict[str, Client]
    """By their names in Gitea."""
    ssh_port: int
    keys: Path
    folder: Path
    _numbers: count = field(default_factory=count)

    def abilities(self):
        """Returns pairs of a person and an action."""
        git("init", "--quiet", str(self.folder), cwd=self.folder.parent)
        found = set()
        for repository in (*REPOSITORIES, WIKI):
            found |= self._with_git(repository)
        for name, client in self.people.items():
            found |= {(name, action) for action in self._with_api(client)}
        found |= {(name, "read by SSH") for name in self._readers_by_ssh()}
        found |= self._reviewing(f"approve for {WEB} main", "main", self._approval_counts)
        found |= self._reviewing(f"merge into {WEB} main", "main", self._merges_approved)
        return found | self._reviewing(f"merge into {WEB} release/1", "release/1", self._merges)

    def code_owners(self):
        """Returns the people and the teams that are asked to review a change of each folder."""
        found = {}
        for folder in ("docs", "db", "ops", "pay"):
            pull = self.admin.get(self._open("main", f"{folder}/file"))
            teams = pull.get("requested_reviewers_teams") or pull.get("requested_teams") or ()
            people = pull["requested_reviewers"] or ()
            found[folder] = [each["login"] for each in people], [each["name"] for each in teams]
        return found

    def _with_git(self, repository):
        found = set()
        tip = self._fetch(repository, "HEAD")
        for name, client in self.people.items():
            if self._git("ls-remote", client.remote(repository), "HEAD", ok=False).code == 0:
                found.add((name, f"read {repository}"))
            commit = self._git("commit-tree", "-p", tip, "-m", name, f"{tip}^{{tree}}").out.strip()
            for ref in _refs_to_try(repository):
                refspec = f"{commit}:{ref.replace('*', str(next(self._numbers)))}"
                if client.push(self.folder, repository, refspec, ok=False).code == 0:
                    found.add((name, f"push {repository} {ref}"))
                    tip = commit if ref == "refs/heads/main" else tip
        return found

    def _with_api(self, client):
        number = next(self._numbers)
        requests = {
            "create a repository": ("POST", "/orgs/acme/repos", {"name": f"new-{number}"}),
            f"read {API}#1": ("GET", f"/repos/{API}/pulls/1", None),
            f"comment on {API}#2": ("POST", f"/repos/{API}/issues/2/comments", {"body": "Hello"}),
            f"comment on {WEB}#1": ("POST", f"/repos/{WEB}/issues/1/comments", {"body": "Hello"}),
        }
        for repository in REPOSITORIES:
            edit = {"description": f"Edit {number}"}
            requests[f"manage {repository}"] = ("PATCH", f"/repos/{repository}", edit)
        return [action for action, request in requests.items() if _succeeds(client, *request)]

    def _readers_by_ssh(self):
        url = f"ssh://git@127.0.0.1:{self.ssh_port}/{API}.git"
        for key in self.keys.glob("*.pub"):
            command = f"{ssh_command(self.keys, key.stem)} -o StrictHostKeyChecking=accept-new"
            if self._git("ls-remote", url, ok=False, GIT_SSH_COMMAND=command).code == 0:
                yield key.stem

    def _reviewing(self, action, base, attempt):
        """People try one pull request until it is merged."""
        found = set()
        route = None
        for name, client in self.people.items():
            route = route or self._open(base, f"new/{next(self._numbers)}")
            if attempt(client, route):
                found.add((name, action))
                route = None
        return found

    def _approval_counts(self, client, route):
        return self._approves(client, route) and self._merges(self.people[OWNER], route)

    def _merges_approved(self, client, route):
        assert self._approves(self.people["rita"], route)
        return self._merges(client, route)

    def _approves(self, client, route):
        event = "APPROVED" if client.is_gitea else "APPROVE"
        return _succeeds(client, "POST", f"{route}/reviews", {"event": event})

    def _merges(self, client, route):
        wait(lambda: self.admin.get(route)["mergeable"], 60, "the test for conflicts ends")
        if client.is_gitea:
            return _succeeds(client, "POST", f"{route}/merge", {"Do": "merge"})
        return _succeeds(client, "PUT", f"{route}/merge", {})

    def _open(self, base, path):
        branch = f"try/{next(self._numbers)}"
        self._git("checkout", "--quiet", self._fetch(WEB, base))
        (self.folder / path).parent.mkdir(exist_ok=True)
        (self.folder / path).write_text(branch)
        self._git("add", path)
        self._git("commit", "--quiet", "-m", branch)
        self.admin.push(self.folder, WEB, f"HEAD:refs/heads/{branch}")
        pull = self.admin.call("POST", f"/repos/{WEB}/pulls", title=path, head=branch, base=base)
        return f"/repos/{WEB}/pulls/{pull['number']}"

    def _fetch(self, repository, ref):
        self._git("fetch", "--quiet", "--no-tags", self.admin.remote(repository), ref)
        return self._git("rev-parse", "FETCH_HEAD").out.strip()

    def _git(self, *arguments, **options):
        return git(*arguments, cwd=self.folder, **options)


def _refs_to_try(repository):
    """``*`` stands for a new name."""
    if repository == WEB:
        return "refs/heads/new/*", "refs/heads/release/new-*", "refs/tags/v*", "refs/heads/main"
    if repository == API:
        return "refs/tags/v*", "refs/heads/main"
    return ("refs/heads/main",)


def _succeeds(client, method, path, body):
    answer = client.request(method, path, body)
    assert answer.status < 300 or answer.status in _REFUSALS, (path, answer.status, answer.data)
    return answer.status < 300
