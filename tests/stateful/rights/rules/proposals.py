"""Who may propose a change, and that a reader changes no ref that a clone sees."""

from contextlib import contextmanager

from api.git.pkt import pkt
from node.protocol.model.ids import ZERO_OID
from tests.stateful.commits import Commit, push_request
from tests.stateful.rights import commands, probes
from tests.stateful.rights.decisions import (
    MAIN,
    READ,
    WRITE,
    Caller,
    caller_of,
    may_propose,
    rank_of,
    rules_of,
)
from tests.stateful.rights.edits import perform
from tests.stateful.rights.model import ADA, GUEST, OPERATOR
from tests.stateful.rights.rules import rule, situation
from tests.stateful.scenario import NoEffect, require
from tests.support.values.access import tokens

TOPIC = "refs/for/main/topic"
ALLOWED = situation("a proposal is allowed", "propose_as_anybody")
REFUSED = situation("a proposal is refused", "propose_as_anybody")


@rule(2)
def propose_as_anybody(s):
    number = s.repository()
    credentials = [GUEST, *s.credentials(revoked=True)]
    setting = s.pick(("members", "members", "accounts", "off"))
    if s.model[number].archived:
        setting = "members"
    with _setting(s, number, setting):
        for credential in s.rng.sample(credentials, min(4, len(credentials))):
            is_allowed = may_propose(s.model, caller_of(s.model, credential), number, setting)
            has_proposed = _push(s, number, s.secret_of(credential), [TOPIC])
            name = s.model.name_of(number)
            may = "may" if is_allowed else "may not"
            require(has_proposed == is_allowed, f"{credential} {may} propose in {name} ({setting})")
            s.counts[ALLOWED if is_allowed else REFUSED] += 1


@rule(2)
def push_as_a_proposer(s):
    """A reader, or any account with a token for proposing, pushes to all kinds of refs."""
    number = s.writable_repository()
    account = s.account()
    login = s.model.name_of(account)
    if s.model[account].disabled or s.model[number].owner == account:
        raise NoEffect
    if rank_of(s.model, Caller(account, WRITE), number) < WRITE:
        perform(s, commands.grant(s.model.name_of(number), login, "read")._replace(by=OPERATOR))
    is_reader = rank_of(s.model, Caller(account, WRITE), number) == READ
    scope = s.pick(("write", "propose")) if is_reader else "propose"
    label = f"proposer-{next(s.numbers)}"
    s.must("PATCH", "/access", {login: {"tokens": {label: tokens(label, scope)[scope]}}})
    try:
        secret = f"{label}-{scope}"
        require(_push(s, number, secret, [TOPIC]), f"{login} may propose with a {scope} token")
        for ref in (probes.BOT, MAIN, "refs/tags/v9", "refs/notes/commits", "refs/pull/99/head"):
            _push(s, number, secret, s.pick(([ref], [TOPIC, ref], [ref, TOPIC])))
    finally:
        s.must("PATCH", "/access", {login: {"tokens": {label: None}}})


@contextmanager
def _setting(s, number, proposals):
    name = s.model.name_of(number)
    if proposals != "members":
        s.must("PATCH", "/access", {name: {"proposals": proposals}})
    try:
        yield
    finally:
        if proposals != "members":
            s.must("PATCH", "/access", {name: {"proposals": None}})


def _push(s, number, secret, refs):
    """Pushes a new commit to these refs, and returns whether that has opened a proposal.
    The proposal is closed again."""
    if any(ADA in each.reporters for _, _, each in rules_of(s.model, number)):
        raise NoEffect  # the test's own token then counts as CI, which sees no proposal
    name = s.model.name_of(number)
    tips = s.model[number].refs
    commit = Commit(next(s.numbers), tips[MAIN], b"proposed", False, "")
    first, *others = refs
    olds = {ref: tips[ref].oid if ref in tips else ZERO_OID for ref in others}
    more = (pkt(f"{old} {commit.oid} {ref}\n".encode()) for ref, old in olds.items())
    body = push_request(first, tips.get(first), commit, commit.objects, b"".join(more))
    headers = {
        "Authorization": f"Bearer {secret}" if secret else None,
        "Content-Type": "application/x-git-receive-pack-request",
    }
    before = _cloned_refs(s, name)
    answer = s.send("POST", f"/{name}.git/git-receive-pack", body, headers)
    require(_cloned_refs(s, name) == before, f"a proposer's push to {refs} has changed a ref")

    opened = s.read(f"/api/v3/repos/{name}/pulls")
    is_acknowledged = answer.ok and f"ok {TOPIC}\n".encode() in answer.body
    heads = [each["head"]["sha"] for each in opened]
    require(heads == [commit.oid] * is_acknowledged, f"{name} has {heads} after {answer}")
    for each in opened:
        s.must("PATCH", f"/api/v3/repos/{name}/pulls/{each['number']}", {"state": "closed"})
    return is_acknowledged


def _cloned_refs(s, name):
    return s.must("GET", f"/{name}.git/info/refs?service=git-upload-pack").body
