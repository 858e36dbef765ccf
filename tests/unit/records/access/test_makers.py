"""A credential works only with the access of its maker, who stays known."""

import json

import pytest

from node.common.crypto.fingerprints import fingerprint_of_line
from node.records.access.actors import Actor
from node.records.access.credentials import makers
from node.records.access.credentials.tokens import Token, sha256_of
from node.records.access.edit import edited, stamped
from node.records.access.hooks.hooks import Hook
from node.records.access.records import RecordRefused, check_level, tag_of
from node.records.access.rules import Credential, Login, Right, identify
from node.records.access.terms import maker_of
from tests.support.values.access import NOW, access, user
from tests.support.values.ssh import public_line

KEY = public_line()
BY = {"by": "bob/all"}
WEB = {
    "grants": {"bob": "admin"},
    "tokens": {"ci": {"sha256": sha256_of("ci"), **BY}},
    "keys": {"deploy": {"key": KEY, **BY}},
    "jobs": {"build": {"issuer": "ci", "sub": "main", **BY}},
}
CREDENTIALS = {
    "token": Credential.of("ci"),
    "key": Credential(key=fingerprint_of_line(KEY)),
    "job": Credential(login=Login("ci", "main", frozenset())),
    "push at an outpost": Credential(actor="acme/web/ci"),
}
RENAMED = {"kind": "removed", "renamed_to": "rob"}


@pytest.mark.parametrize("kind", CREDENTIALS)
@pytest.mark.parametrize(
    ("records", "right"),
    [
        ({}, Right.WRITE),
        ({"bob": user("bob", disabled=True)}, Right.NONE),
        ({"bob": {"kind": "removed"}}, Right.NONE),
        ({"bob": {"kind": "from the future"}}, Right.NONE),
        ({"bob": RENAMED, "rob": user("rob")}, Right.WRITE),
        ({"bob": RENAMED, "rob": user("rob", disabled=True)}, Right.NONE),
        ({"acme/web": WEB | {"grants": {"bob": "write"}}}, Right.WRITE),
        ({"acme/web": WEB | {"grants": {"bob": "read"}}}, Right.READ),
        ({"acme/web": WEB | {"grants": {}}}, Right.NONE),
    ],
)
def test_a_credential_of_a_repository_allows_no_more_than_its_maker_may_do(kind, records, right):
    state = access({"bob": user("bob"), "acme/web": WEB} | records)
    who = identify(state, CREDENTIALS[kind], NOW, "acme/web")
    assert who.may is right
    assert bool(who.problem) == (right is Right.NONE)


def test_the_token_of_another_account_stops_with_its_maker():
    bot = {"kind": "user", "tokens": WEB["tokens"]}
    state = access({"bob": user("bob"), "bot": bot})
    assert identify(state, Credential.of("ci"), NOW).may is Right.WRITE
    state = state.updated({tag_of("bob"): json.dumps(user("bob", disabled=True)).encode()})
    assert identify(state, Credential.of("ci"), NOW).may is Right.NONE


def test_changing_the_limits_of_a_key_or_a_job_keeps_its_maker():
    state = access({"bob": user("bob"), "acme/web": WEB})
    patch = {"keys": {"deploy": {"may": "read"}}, "jobs": {"build": {"may": "read"}}}
    after = stamped(state, edited(state, {"acme/web": patch}), "eve/all")["acme/web"]
    assert after.keys["deploy"].by == "bob/all"
    assert after.jobs["build"].by == "bob/all"


def test_earlier_makers_stay_known_after_rotations_and_handovers():
    def token(by):
        return Token(sha256_of("ci"), by=by)

    rotated = token(makers.rotated_by("operator/node-1", token("bob/all")))
    assert makers.makers_of(rotated) == ("bob",)
    rotated = token(makers.rotated_by("carol/laptop", rotated))
    handed = token(makers.handed_over(rotated.by, "carol", "dave"))
    handed = token(makers.handed_over(handed.by, "dave", "erin"))
    assert maker_of(handed) == "erin"
    assert makers.makers_of(handed) == ("erin", "dave", "carol", "bob")


def test_a_hook_records_its_parent_only_at_a_level_that_every_node_can_read():
    assert makers.made_with("bob/all", 9) == ""
    origin = makers.made_with("bob/all", 10)
    hook = Hook("https://ci.example.org", ("acme/web",), "bob", 1, made_with=origin)
    check_level(hook, 10)
    with pytest.raises(RecordRefused, match="needs cluster level 10"):
        check_level(hook, 9)


def test_the_oldest_parent_stays_however_long_the_chain_grows():
    by = "ada/cli"
    for number in range(3 * makers.EARLIER_MAX):
        by = makers.with_parents(f"bob/token-{number}", makers.parents_of(by))
    assert makers.parents_of(by)[-1] == Actor("ada", "cli")
    assert len(makers.parents_of(by)) == 1 + makers.EARLIER_MAX
