"""Push mirrors. Only the admins of a mirror's repositories can add, see, change or remove it, and
no answer has its token. A mirror lasts for one step, in which the rights change once."""

from urllib.parse import urlencode

from node.common.net.mirror_tokens import authorization
from tests.stateful.cluster import NODES
from tests.stateful.rights.decisions import ADMIN, READ, WRITE, caller_of, rank_of
from tests.stateful.rights.edits import perform
from tests.stateful.rights.model import ADA, ADAS_TOKEN, GUEST
from tests.stateful.rights.probes import REFUSALS
from tests.stateful.rights.rules import owners, repositories, rule, situation
from tests.stateful.rules.settings import MIRRORS
from tests.stateful.scenario import require

TRIES = {
    rank: situation(f"{who} tries to manage a mirror", "manage_a_mirror")
    for rank, who in ((READ, "a reader"), (WRITE, "a writer"), (ADMIN, "a repository's admin"))
}


@rule(2)
def manage_a_mirror(s):
    model = s.model
    candidates = [each for each in model.having() if model.exists(model[each].owner)]
    repository = max(candidates, key=lambda each: (len(_by_rank(s, each)), s.rng.random()))
    owner = model[repository].owner
    is_for_owner = s.chance(0.3) and not getattr(model[owner], "disabled", False)
    mirror = _Mirror(s, repository, owner if is_for_owner else repository)
    creator = s.pick(_by_rank(s, mirror.scope).get(ADMIN, [ADAS_TOKEN]))
    mirror.add(creator)
    for credential in _callers(s, repository):
        mirror.try_requests(credential)
        mirror.try_reports(credential)
    mirror.run_reports()

    s.prefer(repository)
    choose = s.pick((repositories.grant, owners.set_member, repositories.transfer))
    edit = choose(s)
    perform(s, edit)
    is_transferred = s.model[repository].owner != owner and "--keep-access" not in edit.words
    if is_transferred and not is_for_owner:
        answer = mirror.send(ADAS_TOKEN, "GET", mirror.path)
        require(answer.status == 404, f"a transfer has kept the mirror: {answer}")
        return
    for credential in (creator, *_callers(s, repository)):
        mirror.try_requests(credential)
    mirror.remove(s.pick(_by_rank(s, mirror.scope).get(ADMIN, [ADAS_TOKEN])))


class _Mirror:
    """One mirror, whose ``scope`` is a repository or its owner."""

    def __init__(self, s, repository, scope):
        self.scope = scope
        self.creator = None
        self._s = s
        self._repository = repository
        self._name = f"copy-{next(s.numbers)}"
        self.path = f"{MIRRORS}/{self._name}"
        self._host = s.cluster.other_host
        self._token = self._host.new_token(self._name, 1)
        self._url = self._host.url_of(self._name)

    def add(self, credential):
        request = ("POST", MIRRORS, self._wish(self._name))
        if self._s.read("/-/restoration")["awaits_takeover"]:
            answer = self.send(credential, *request)
            require(answer.status == 422, f"before the takeover, a new mirror gets {answer}")
            self._s.cluster.must("take-over")
        self._host.running.add(self._name)
        answer = self.send(credential, *request)
        require(answer.ok, f"{credential} may add a mirror, but gets {answer}")
        self.creator = self._s.holder_of(credential)

    def remove(self, credential):
        answer = self.send(credential, "DELETE", self.path)
        require(answer.ok, f"{credential} may remove the mirror, but gets {answer}")
        require(not self._s.read(MIRRORS)["mirrors"], "a refused request has added a mirror")

    def try_requests(self, credential):
        s = self._s
        is_admin = self._is_admin(credential)
        requests = [
            ("GET", self.path),
            ("PUT", f"{self.path}/token", {"token": self._token}),
            ("POST", f"{self.path}/overwrite", {"conflicts": [s.rng.randbytes(10).hex()]}),
            ("POST", f"{self.path}/resume"),
        ]
        if not is_admin:
            requests += [("DELETE", self.path), ("POST", MIRRORS, self._wish("refused"))]
        before = self._record()
        for request in requests:
            answer = self.send(credential, *request)
            is_right = answer.ok if is_admin else answer.status in REFUSALS
            require(is_right, f"{credential} sends {request[:2]}, and gets {answer}")
        require(is_admin or self._record() == before, f"{credential} has changed the mirror")
        is_listed = self._url.encode() in self.send(credential, "GET", MIRRORS).body
        require(is_listed == is_admin, f"{credential} finds the mirror in the list: {is_listed}")

        caller = caller_of(s.model, credential)
        rank = rank_of(s.model, caller, self.scope)
        if rank in TRIES and rank_of(s.model, caller) < ADMIN:
            s.counts[TRIES[rank]] += 1

    def try_reports(self, credential):
        """Reads the other answers and the pages that can name a mirror."""
        s = self._s
        name = s.model.name_of(self._repository)
        paths = ("/access", "/access/log", f"/-/departures/{s.model.name_of(self.creator)}")
        answers = {path: self.send(credential, "GET", path) for path in paths}
        settings = f"/{name}/settings"
        if credential.kind != "login":
            headers = self._browser_of(credential)
            for path in (settings, "/-/admin/log"):
                answers[path] = self.send(credential, "GET", path, None, headers)

        is_admin = self._is_admin(credential)
        is_creator = s.holder_of(credential) == self.creator
        for path, answer in answers.items():
            is_shown = self._url.encode() in answer.body
            require(is_admin or is_creator or not is_shown, f"{path} shows it to {credential}")
            require(is_shown or not (is_admin and path == settings), f"{path} hides the mirror")

    def run_reports(self):
        """An operator's commands name the mirror, but not its token."""
        s = self._s
        commands = [("push-mirror", "list"), ("access", "export"), ("access", "log")]
        if self.creator != ADA:
            commands.append(("user", "disable", s.model.name_of(self.creator), "--dry-run"))
        for words in commands:
            result = s.cluster.must(*words, *(() if "export" in words else ("--json",)))
            require(self._url in result.out, f"{' '.join(words)} omits the mirror")
            self._require_no_token(result.out + result.err, " ".join(words))

    def send(self, credential, method, path, body=None, headers=None):
        secret = self._s.secret_of(credential)
        headers = headers or {"Authorization": f"Bearer {secret}" if secret else None}
        answer = self._s.send(method, path, body, headers)
        self._require_no_token(answer.body.decode(errors="replace"), f"{method} {path}")
        return answer

    def _browser_of(self, credential):
        """Signs in, and returns the headers of a request for a page."""
        cluster = self._s.cluster
        headers = {"Authorization": None, "Accept": "text/html"}
        if credential == GUEST:
            return headers
        form = urlencode({"token": self._s.secret_of(credential)}).encode()
        sending = {
            "Origin": cluster.node(NODES[0]).url,
            "Content-Type": "application/x-www-form-urlencoded",
        }
        answer = cluster.call(NODES[0], "POST", "/-/sign-in", form, headers | sending)
        return headers | {"Cookie": answer.headers.get("Set-Cookie", "").partition(";")[0]}

    def _require_no_token(self, text, where):
        secrets = (self._token, authorization(self._token).removeprefix("Basic "))
        require(not any(each in text for each in secrets), f"{where} shows the mirror's token")

    def _wish(self, name):
        pattern = self._s.model.name_of(self.scope)
        repos = [pattern if self.scope == self._repository else f"{pattern}/*"]
        return {"name": name, "url": self._url, "repos": repos, "token": self._token}

    def _record(self):
        return self._s.read("/access")["records"].get(f"hook:{self._name}")

    def _is_admin(self, credential):
        model = self._s.model
        return rank_of(model, caller_of(model, credential), self.scope) >= ADMIN


def _callers(s, repository):
    """Returns a guest, a cluster admin, and a credential with each role in the repository."""
    return [GUEST, ADAS_TOKEN, *map(s.pick, _by_rank(s, repository).values())]


def _by_rank(s, target):
    """Groups the credentials by their role, and leaves out those of cluster admins."""
    found = {}
    for credential in s.credentials():
        caller = caller_of(s.model, credential)
        if rank_of(s.model, caller) < ADMIN:
            found.setdefault(rank_of(s.model, caller, target), []).append(credential)
    return found
