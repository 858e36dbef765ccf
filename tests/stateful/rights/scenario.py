"""One sequence of changes of rights.
It begins with a few accounts, groups and repositories, so that rights overlap."""

from copy import deepcopy

from node.records.access.credentials.tokens import sha256_of
from tests.stateful.commits import push_request
from tests.stateful.rights import facts, issuer, probes
from tests.stateful.rights.decisions import MAIN, NONE, caller_of
from tests.stateful.rights.model import ROLES, Credential, Model, Owner, Repository, Token
from tests.stateful.rights.rules import RULES, SITUATIONS
from tests.stateful.scenario import Scenario, require

TEMPLATE = "ada/template"
"""New repositories are forks of this one, because a fork is exempt from the rules of its owner."""
TEMPLATE_REFS = {MAIN: probes.SECOND, probes.RELEASE: probes.SECOND, probes.TAG: probes.FIRST}
SUBJECTS = ("sub-1", "sub-2", "sub-3", "sub-4")
REVOKED_MAX = 4
"""How many invalid credentials each sample of decisions considers."""


class RightsScenario(Scenario):
    rules = RULES
    length = 45
    scenarios_min = 1
    begins_with_missing = True
    situations = SITUATIONS

    def __init__(self, cluster, counts):
        super().__init__(cluster, counts)
        self.model = Model()
        self.backups = []
        """The model before and after each backup in the present folder."""
        self.restored = {}
        """Maps each copy that was to be restored under its saved name to the saved repository."""
        self.clusters = 1
        """Counts the clusters that have replaced each other. Each has its own folder of backups."""
        self.secrets = {}
        """The secret of each token that was ever created."""
        self.pushes = []
        """The holder of the credential, the repository and the ref of each acknowledged push to
        this cluster."""
        self.probed = set()
        """The kinds of requests that have been sent, each with its decision."""
        self.shut_out = []
        """The tokens that the model has stopped, and that no later command has allowed again."""
        self.ended_sessions = []
        """The cookies of the sessions that were signed out."""
        self._before = Model()
        self._chosen = {}

    def begin(self):
        self.cluster.found()
        self._push_template()
        model = self.model
        accounts = [self._add(name, "user") for name in ("bob", "carol", "dave", "erin")]
        patch = {}
        for account in accounts:
            name = model[account].name
            label = f"token-{next(self.numbers)}"
            model.tokens[label] = Token(account, "all")
            self.secrets[label] = f"gqt_{label}"
            patch[name] = {
                "kind": "user",
                "tokens": {label: {"sha256": sha256_of(self.secrets[label]), "may": "all"}},
            }
        for name in ("acme", "qa"):
            members = model[self._add(name, "group")].members
            members.update(zip(self.rng.sample(accounts, 3), ROLES, strict=True))
            patch[name] = {
                "kind": "group",
                "members": {model[each].name: role for each, role in members.items()},
            }
        self.must("PATCH", "/access", patch)
        for owner, name in ("acme", "web"), ("bob", "lib"):
            self.must("POST", "/repos", {"repo_id": f"{owner}/{name}", "from": TEMPLATE})
            number = next(self.numbers)
            model.repositories[number] = Repository(
                model.names[owner], name, refs=dict(TEMPLATE_REFS)
            )
            model.register(number)

    def _push_template(self):
        self.must("POST", "/repos", {"repo_id": TEMPLATE})
        kept = {f"refs/kept/{commit.number}": commit for commit in probes.COMMITS[2:]}
        objects = [each for commit in probes.COMMITS for each in commit.objects]
        for ref, commit in (TEMPLATE_REFS | kept).items():
            body = push_request(ref, None, commit, objects)
            objects = ()
            self.must(
                "POST",
                f"/{TEMPLATE}.git/git-receive-pack",
                body,
                {"Content-Type": "application/x-git-receive-pack-request"},
            )

    def _add(self, name, kind):
        number = next(self.numbers)
        self.model.owners[number] = Owner(name, kind)
        self.model.register(number)
        return number

    def take(self, step):
        self._before = deepcopy(self.model)
        self._chosen = {}
        with issuer.published_key():
            self._replenish()
            super().take(step)

    def _replenish(self):
        """Keeps enough accounts, groups and repositories for the rules to work with."""
        model = self.model
        enabled = [each for each in model.living("user") if not model[each].disabled]
        writable = [
            each
            for each in model.having()
            if not model[each].archived and model.exists(model[each].owner)
        ]
        lacking = {
            "add_account": len(enabled) < 3,
            "add_group": not model.living("group"),
            "create_repository": not writable,
        }
        for name in filter(lacking.get, lacking):
            self.attempt(RULES[name].action)

    def check(self):
        self.cluster.check_logs()
        self.require_as_modeled("after the step")
        with issuer.published_key():
            self._try_shut_out()
            probes.sample(self, self._before)

    def _try_shut_out(self):
        """Tries the tokens that this step has shut out, and some of the earlier ones."""
        tokens = (Credential("token", name) for name in self.secrets)
        stopped = [each for each in tokens if caller_of(self.model, each).may == NONE]
        new = [each for each in stopped if each not in self.shut_out]
        older = [each for each in stopped if each in self.shut_out]
        self.shut_out = stopped
        for token in (*new, *self.rng.sample(older, min(len(older), REVOKED_MAX))):
            self.require_shut_out(token)

    def require_shut_out(self, token):
        require(
            not self.works(token), f"{token} was shut out, but works without an admin's consent"
        )
        self.counts["(tokens that were shut out are tried)"] += 1

    def works(self, token):
        headers = {"Authorization": f"Bearer {self.secret_of(token)}"}
        answer = self.send("GET", "/whoami", headers=headers)
        require(answer.status in (200, 401), f"{token} is answered with {answer}")
        return answer.ok

    def shown(self):
        """Returns the cluster's facts."""
        repositories = self.listed().keys() - {TEMPLATE}
        records = self.read("/access")["records"]
        return facts.of_cluster(
            {name: each for name, each in records.items() if name != TEMPLATE}, repositories
        )

    def require_as_modeled(self, when):
        problem = facts.difference(self.shown(), facts.of_model(self.model))
        require(not problem, f"{when}, the cluster {problem}")

    # ------------------------------------------------------------ choices

    def account(self):
        return self._choose("user", self.model.living("user"))

    def group(self):
        return self._choose("group", self.model.living("group"))

    def owner(self):
        return self.group() if self.chance(0.6) else self.account()

    def repository(self):
        return self._choose("repository", self.model.having())

    def writable_repository(self):
        """Returns a repository that is not archived, and whose owner exists."""
        model = self.model
        return self.pick(
            each
            for each in model.having()
            if not model[each].archived and model.exists(model[each].owner)
        )

    def prefer(self, repository):
        self._chosen["repository"] = repository

    def _choose(self, kind, choices):
        """Within a step, usually repeats its first choice, so that two commands at once meet."""
        first = self._chosen.setdefault(kind, self.pick(choices))
        return first if first in choices and self.chance(0.8) else self.pick(choices)

    def name(self, number):
        """Returns the present name of an owner or a repository, or sometimes a former one."""
        return (
            self.pick(self.model.names_of(number))
            if self.chance(0.3)
            else self.model.name_of(number)
        )

    def credentials(self, *, revoked=False):
        """Returns the valid tokens and logins, and with ``revoked`` some others too."""
        known = [
            *(Credential("token", name) for name in ("test", *self.secrets)),
            *(Credential("login", each) for each in SUBJECTS),
        ]
        valid = [each for each in known if caller_of(self.model, each).may > NONE]
        if not revoked:
            return valid
        others = [each for each in known if each not in valid]
        ended = [each for each in others if caller_of(self._before, each).may > NONE]
        return valid + (ended or self.rng.sample(others, min(len(others), REVOKED_MAX)))

    def holder_of(self, credential):
        return caller_of(self.model, credential).holder

    def secret_of(self, credential):
        if credential.kind == "login":
            return issuer.login(credential.name)
        return (
            {"test": self.cluster.token, **self.secrets}[credential.name]
            if credential.kind == "token"
            else ""
        )
