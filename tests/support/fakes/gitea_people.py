"""Gitea's people and teams, for the mock in ``source_host.py``. As in Gitea, the lists have short
pages and no links."""

import csv
import re
from urllib.parse import parse_qs

from tests.support.values.ssh import public_line

PAGE = 2
UNITS = ("code", "pulls", "releases", "wiki")
ORGANIZATION_ID = 900


class GiteaPeople:
    """The organization ``acme``. The token belongs to ``caller``, who is a site admin."""

    def __init__(self, move, plan):
        self.move = move
        self.plan = plan
        self.users = {}
        self.keys = {}
        """The keys of each login, and of each repository."""
        self.teams = {}
        self.collaborators = {}
        self.caller = {"id": 800, "login": "site", "is_admin": True}
        self.organization = {"id": ORGANIZATION_ID, "visibility": "private"}
        self.page = PAGE
        self._ids = iter(range(1, 10**6))
        self._otherwise = move.host.otherwise
        move.host.otherwise = self._answer

    def user(self, login, **fields):
        address = f"{login}@example.org"
        self.users[login] = {"id": next(self._ids), "login": login, "email": address, **fields}
        self.keys[login] = [{"key": f"{public_line()} comment", "title": "My Laptop"}]

    def team(self, name, members, role="write", repositories=None, *, units=(), **fields):
        """``repositories`` defaults to all of them. Adds the members that are unknown."""
        for login in members:
            if login not in self.users:
                self.user(login)
        rights = dict.fromkeys(UNITS, role) | dict(units)
        self.teams[name] = {
            "id": next(self._ids),
            "name": name,
            "permission": role if role in ("admin", "owner") else "none",
            "units_map": {f"repo.{unit}": right for unit, right in rights.items()},
            "includes_all_repositories": repositories is None,
            "members": list(members),
            "repositories": repositories,
            **fields,
        }

    def collaborate(self, repository, login, role):
        if login not in self.users:
            self.user(login)
        self.collaborators.setdefault(repository, {})[login] = role

    async def run(self, options="--yes", code=0):
        results = await self.move.run(f"--people {self.plan} {options}", code)
        self.result = self.move.result["people"]
        return results

    async def printed(self, options, code=0):
        command = f"repo import --all {self.move.host.url}/acme --people {self.plan} {options}"
        printed = await self.move.shell.run(command, code=code)
        return printed.out + printed.err

    def decide(self, source_name, choice):
        """Replaces the last two words of a line in the plan."""
        line = rf"(?m)^(\w+ +-?\d+ +{re.escape(source_name)} +).*$"
        text, count = re.subn(line, rf"\g<1>{choice}", self.plan.read_text())
        assert count == 1
        self.plan.write_text(text)

    def tokens(self):
        with self.plan.with_suffix(".tokens.csv").open() as file:
            rows = list(csv.DictReader(file))
        tokens = {row["account"]: row["token"] for row in rows}
        assert len(tokens) == len(rows)
        return tokens

    async def records(self):
        return (await self.move.shell.rest("GET", "/access?entries=2000")).body["records"]

    async def roles(self, repository):
        found = (await self.move.shell.rest("GET", f"/repos/acme/{repository}/access")).body
        return {each["who"]: each["may"] for each in found["access"] if each["who"] != "root"}

    def _answer(self, asked):
        path, _, query = asked.path.partition("?")
        found = self._found(path.removeprefix("/api/v1/").split("/"))
        if found is None:
            return self._otherwise(asked)
        page = parse_qs(query).get("page")
        if not page:
            return 200, found, {}
        start = (int(page[0]) - 1) * self.page
        return 200, found[start : start + self.page], {"X-Total-Count": str(len(found))}

    def _found(self, path):
        teams = list(self.teams.values())
        match path:
            case ["user"]:
                return self.caller
            case ["settings", "api"]:
                return {"max_response_items": self.page}
            case ["orgs", "acme"]:
                return self.organization
            case ["orgs", "acme", "teams"]:
                return teams
            case ["orgs", "acme", "members"]:
                return self._listed({login for team in teams for login in team["members"]})
            case ["teams", number, "members"]:
                return self._listed(next(t["members"] for t in teams if t["id"] == int(number)))
            case ["users", login]:
                return self.users.get(login)
            case ["users", holder, "keys"] | ["repos", "acme", holder, "keys"]:
                return [{"id": n, **key} for n, key in enumerate(self.keys.get(holder, []))]
            case ["repos", "acme", name, "teams"]:
                return [t for t in teams if t["repositories"] is None or name in t["repositories"]]
            case ["repos", "acme", name, "collaborators"]:
                return self._listed(self.collaborators.get(name, ()))
            case ["repos", "acme", name, "collaborators", login, "permission"]:
                return {"permission": self.collaborators[name][login]}
        return None

    def _listed(self, logins):
        return [self.users[login] for login in sorted(logins)]
