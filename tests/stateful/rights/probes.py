"""Tests the model's decisions with real requests.
It prefers those decisions that the last step has changed."""

from collections import defaultdict

from tests.stateful.commits import Commit, push_request
from tests.stateful.rights.decisions import (
    CONTEXT,
    MAIN,
    WRITE,
    Request,
    allows,
    caller_of,
    kind_of,
    rank_of,
    reporter_names,
)
from tests.stateful.rights.model import GUEST
from tests.stateful.scenario import require

FIRST = Commit(1, None, b"first", False, "")
SECOND = Commit(2, FIRST, b"second", False, "")
COMMITS = (
    FIRST,
    SECOND,
    Commit(3, SECOND, b"third", False, ""),
    Commit(4, FIRST, b"aside", False, ""),
)
"""Every repository has these commits, so a push needs no objects."""
RELEASE = "refs/heads/release/1"
BOT = "refs/heads/bot/update"
TAG = "refs/tags/v1"
REFS = MAIN, RELEASE, BOT, TAG
KINDS = "read", "push", "force-push", "delete", "report", "administer"
REFUSALS = 401, 403, 404
CHANGED = 3
"""How many changed decisions are tested after a step."""
UNCHANGED = 1
"""How many unchanged decisions are tested after a step."""


def situation_of(kind, is_allowed):
    return f"a request to {kind} is {'allowed' if is_allowed else 'refused'}"


def sample(s, before):
    """Tests some decisions. ``before`` is the model at the start of the step."""
    model = s.model
    changed = defaultdict(list)
    unchanged = defaultdict(list)
    for credential in (GUEST, *s.credentials(revoked=True)):
        for request in _requests(model, before, credential):
            is_allowed = allows(model, credential, request)
            was_allowed = request.repository in before.repositories and allows(
                before, credential, request
            )
            decisions = unchanged if is_allowed == was_allowed else changed
            decisions[kind_of(model, request), is_allowed].append((credential, request))
    for found, count in (changed, CHANGED), (unchanged, UNCHANGED + max(0, 2 - len(changed))):
        rarest = sorted(found, key=lambda key: (key in s.probed, s.rng.random()))
        for key in rarest[:count]:
            probe(s, *s.pick(found[key]))


def _requests(model, before, credential):
    """Yields the possible requests.
    Of those of a caller who is no writer and was none, a few suffice."""
    for number in model.having():
        yield from (
            Request("read", number),
            Request("administer", number),
            Request("report", number, commit=SECOND),
        )
        versions = (each for each in (model, before) if number in each.repositories)
        writes = any(
            rank_of(each, caller_of(each, credential), number) >= WRITE for each in versions
        )
        for ref in REFS if writes else (BOT,):
            for commit in (*COMMITS, None) if writes else (SECOND,):
                if commit != model[number].refs.get(ref) and (commit or ref != MAIN):
                    yield Request("update", number, ref, commit)


def probe(s, credential, request, state=None):
    """Sends the request, compares the answer with the model, and returns whether it was allowed."""
    model = s.model
    repository = s.model[request.repository]
    if request.action == "update" and repository.refs.get(request.ref) == request.commit:
        return True
    kind = kind_of(model, request)
    is_allowed = allows(model, credential, request)
    state = state or s.pick(("success", "success", "failure"))
    name, was_allowed, answer = send(s, credential, request, state)
    said = (
        f"{credential} may{'' if is_allowed else ' not'} {kind} {request.ref} "
        f"{request.commit or ''} in {name}"
    )
    said = " ".join(said.split())
    s.cluster.record(said)
    require(was_allowed == is_allowed, f"{said}, but the answer is {answer}")
    s.counts[situation_of(kind, is_allowed)] += 1
    s.probed.add((kind, is_allowed))
    if is_allowed and request.action == "report":
        report = reporter_names(model, caller_of(model, credential), request.repository), state
        repository.statuses[request.commit] = (*repository.statuses.get(request.commit, ()), report)
    return is_allowed


def send(s, credential, request, state=""):
    """Returns the name that was used, whether the request succeeded, and the answer.
    The model follows a ref that has moved."""
    name = s.name(request.repository)
    repository = s.model[request.repository]
    ref = request.ref
    secret = s.secret_of(credential)
    headers = {"Authorization": f"Bearer {secret}" if secret else None}
    if request.action == "read":
        answer = s.send("GET", f"/{name}.git/info/refs?service=git-upload-pack", headers=headers)
    elif request.action == "administer":
        answer = s.send("PATCH", "/access", {name: {"about": "Administered"}}, headers)
    elif request.action == "report":
        body = {"context": CONTEXT, "state": state}
        answer = s.send(
            "POST", f"/api/v3/repos/{name}/statuses/{request.commit.oid}", body, headers
        )
    else:
        headers["Content-Type"] = "application/x-git-receive-pack-request"
        body = push_request(ref, repository.refs.get(ref), request.commit, ())
        answer = s.send("POST", f"/{name}.git/git-receive-pack", body, headers)
    require(
        answer.ok or answer.status in REFUSALS,
        f"a request to {request.action} {name} is answered with {answer}",
    )
    succeeded = answer.ok and (request.action != "update" or f"ok {ref}\n".encode() in answer.body)
    if succeeded and request.action == "update":
        repository.refs = {
            each: commit
            for each, commit in (repository.refs | {ref: request.commit}).items()
            if commit
        }
        s.pushes.append((s.holder_of(credential), request.repository, ref))
    return name, succeeded, answer
