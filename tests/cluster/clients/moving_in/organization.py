"""The organization ``acme`` in Gitea: its people, teams, repositories and rules."""

import json
from base64 import b64encode
from contextlib import contextmanager
from pathlib import Path

import urllib3

from tests.cluster.clients.moving_in.clients import TIMEOUT_S, Browser, Client
from tests.support.cluster.gitea import Gitea
from tests.support.values.ssh import new_key

SETTINGS = """PUBLIC_URL_DETECTION = auto
[database]
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 30000
[queue]
TYPE = channel
[queue.push_update]
TYPE = immediate
[actions]
ENABLED = false
[indexer]
ISSUE_INDEXER_TYPE = db
[repository.pull-request]
DELAY_CHECK_FOR_INACTIVE_DAYS = 0
"""
"""Gitea records a push at once, and tests a pull request for conflicts only on demand."""

PASSWORD = "correct horse battery staple"

WEB = "acme/web"
"""The only public repository, which has the pull requests."""
API = "acme/api"
NOTES = "acme/notes"
"""It has a wiki, and no rules."""
VAULT = "acme/vault"
REPOSITORIES = (WEB, API, NOTES, VAULT)

OWNER = "olga"
NAMESAKE = "sam"
"""In the cluster, this name belongs to somebody else."""
BLOCKED = "lena"
OUTSIDER = "otto"
DELETED = "gone"

_UNITS = ("code", "issues", "pulls", "releases", "wiki")
_READ = dict.fromkeys(_UNITS, "read")
_WRITE = dict.fromkeys(_UNITS, "write")

TEAMS = {
    # Its rights, its repositories (``None`` for all of them), and its members.
    "maintainers": (dict.fromkeys(_UNITS, "admin"), [WEB, API], ["maya"]),
    "developers": (_WRITE, [WEB, API, NOTES], ["dana", "J.Doe_2", NAMESAKE, BLOCKED]),
    "reviewers": (_WRITE, [WEB], ["rita"]),
    "Release.Team": (_WRITE, None, ["rolf"]),
    "auditors": (_READ, None, ["aude", "rita"]),
    "support": ({"issues": "write"}, None, ["tina"]),
    "triage": (_READ | {"issues": "write", "pulls": "write"}, [API], ["theo"]),
    "vacant": (_WRITE, [VAULT], []),
}
COLLABORATORS = {
    WEB: {"colin": "write", DELETED: "write"},
    API: {"cora": "read", "aude": "write"},
    NOTES: {"cora": "admin"},
}
MEMBERS = {OWNER, *(name for *_, members in TEAMS.values() for name in members)}
STAFF = sorted(MEMBERS.union(*COLLABORATORS.values()) - {DELETED})
"""Everybody who has a role."""

CODE_OWNERS = f"""\
docs/.* @acme/reviewers
db/.* @dana
ops/.* @acme/Release.Team @J.Doe_2
pay/.* @{NAMESAKE}
"""

_LISTED_PUSHERS = {"enable_push": True, "enable_push_whitelist": True}
BRANCH_RULES = {
    (WEB, "main"): {
        "required_approvals": 1,
        "enable_approvals_whitelist": True,
        "approvals_whitelist_teams": ["reviewers"],
        "approvals_whitelist_username": ["colin"],
        "enable_merge_whitelist": True,
        "merge_whitelist_teams": ["developers", "Owners"],
        "merge_whitelist_usernames": ["rolf"],
        "block_admin_merge_override": True,
        "block_on_rejected_reviews": True,
    },
    (WEB, "release/*"): _LISTED_PUSHERS
    | {"push_whitelist_teams": ["Release.Team"], "push_whitelist_usernames": ["dana"]},
    (API, "main"): _LISTED_PUSHERS
    | {"push_whitelist_usernames": [NAMESAKE, "aude"], "push_whitelist_teams": ["Owners"]},
}
TAG_RULE = {
    "name_pattern": "v*",
    "whitelist_teams": ["Release.Team"],
    "whitelist_usernames": ["J.Doe_2"],
}


class Organization:
    """A running Gitea. ``folder`` holds its files, and the people's tokens and SSH keys."""

    def __init__(self, server: Gitea, folder: Path):
        self.server = server
        self.folder = folder
        self.url = server.url
        self.admin = Client(server.url, "/api/v1", server.token)
        self.anybody = Client(server.url, "/api/v1", "")
        self._browsers = {}
        self._tokens_file = folder / "tokens.json"
        self.tokens = {}
        if self._tokens_file.exists():
            self.tokens = json.loads(self._tokens_file.read_text())

    def __getitem__(self, name):
        return Client(self.url, "/api/v1", self.tokens[name])

    def browser(self, name):
        if name not in self._browsers:
            self._browsers[name] = Browser(self.url, name, PASSWORD)
        return self._browsers[name]

    def key_of(self, name):
        return self.folder / "keys" / name

    def found(self):
        for name in (*STAFF, OUTSIDER, DELETED):
            self.add_person(name)
        owner = self[OWNER]
        owner.call("POST", "/orgs", username="acme")
        for repository in REPOSITORIES:
            name = repository.removeprefix("acme/")
            owner.call("POST", "/orgs/acme/repos", name=name, private=repository != WEB)
            self.shorten_hooks(repository)
        for name, team in TEAMS.items():
            self._add_team(name, *team)
        for repository, roles in COLLABORATORS.items():
            for name, role in roles.items():
                owner.call("PUT", f"/repos/{repository}/collaborators/{name}", permission=role)
        page = b64encode(b"Welcome").decode()
        owner.call("POST", f"/repos/{NOTES}/wiki/new", title="Home", content_base64=page)

    def add_person(self, name):
        account = {"username": name, "email": f"{name}@example.org", "password": PASSWORD}
        self.admin.call("POST", "/admin/users", must_change_password=False, **account)
        made = urllib3.request(
            "POST",
            f"{self.url}/api/v1/users/{name}/tokens",
            json={"name": "laptop", "scopes": ["all"]},
            headers=urllib3.make_headers(basic_auth=f"{name}:{PASSWORD}"),
            timeout=TIMEOUT_S,
        )
        self.tokens[name] = made.json()["sha1"]
        self._tokens_file.write_text(json.dumps(self.tokens, indent=2))
        self.key_of(name).parent.mkdir(exist_ok=True)
        key = new_key(self.key_of(name))
        self[name].call("POST", "/user/keys", title=f"{name}'s laptop (büro)", key=key)

    def join(self, name, team):
        teams = self[OWNER].pages("/orgs/acme/teams")
        [number] = (each["id"] for each in teams if each["name"] == team)
        self[OWNER].call("PUT", f"/teams/{number}/members/{name}")

    def protect(self):
        owner = self[OWNER]
        for (repository, pattern), rule in BRANCH_RULES.items():
            owner.call("POST", f"/repos/{repository}/branch_protections", rule_name=pattern, **rule)
        owner.call("POST", f"/repos/{WEB}/tag_protections", **TAG_RULE)

    def see_off(self):
        """One person's account is blocked, and another's is deleted."""
        self.admin.call("PATCH", f"/admin/users/{BLOCKED}", login_name=BLOCKED, prohibit_login=True)
        self.admin.call("DELETE", f"/admin/users/{DELETED}")

    def shorten_hooks(self, repository):
        """Each of Gitea's hooks starts its large program. This skips the starts that do nothing
        here: those for Gitea's own pushes, and the one that only keeps users out of ``refs/pull``.
        """
        hooks = self.server.folder / f"data/gitea-repositories/{repository.lower()}.git/hooks"
        (hooks / "update").unlink(missing_ok=True)
        for hook in (hooks / "pre-receive", hooks / "post-receive"):
            first, rest = hook.read_text().split("\n", 1)
            hook.write_text(f'{first}\n[ "$GITEA_INTERNAL_PUSH" = true ] && exit\n{rest}')

    def _add_team(self, name, rights, repositories, members):
        owner = self[OWNER]
        team = owner.call(
            "POST",
            "/orgs/acme/teams",
            name=name,
            permission="admin" if "admin" in rights.values() else "read",
            units_map={f"repo.{unit}": right for unit, right in rights.items()},
            includes_all_repositories=repositories is None,
        )
        for repository in repositories or ():
            owner.call("PUT", f"/teams/{team['id']}/repos/{repository}")
        for member in members:
            owner.call("PUT", f"/teams/{team['id']}/members/{member}")


@contextmanager
def organization(program, folder: Path):
    """Runs Gitea with the files in ``folder``, which may be those of an earlier run."""
    (folder / "gitea").mkdir(exist_ok=True)
    folder.chmod(0o755)
    server = Gitea(program, folder / "gitea", SETTINGS, admin=True)
    try:
        server.start()
        yield Organization(server, folder)
    finally:
        server.stop()
