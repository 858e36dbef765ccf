"""Tests who may propose a change, and that this right allows nothing else."""

from dataclasses import replace

import pytest

from node.protocol.model.ids import NodeId, RepoId
from node.records.access.credentials.tokens import Token, sha256_of
from node.records.access.records import RecordRefused, RepositoryRecord, User, check_level
from node.records.access.rules import Credential, Decision, Proposing, Right, Ruling, Target, decide
from tests.support.values.access import NOW, access, group, shows, tokens, user

SCOPES = ("read", "propose", "write")
FOR_REFS = {"sha256": sha256_of("rita-refs"), "refs": ["refs/heads/bot/*"]}
WEB = RepoId("acme/web")
WORLD = access(
    {
        "will": {"kind": "user", "tokens": tokens("will", *SCOPES)},
        "rita": {"kind": "user", "tokens": tokens("rita", *SCOPES) | {"refs": FOR_REFS}},
        "gus": user("gus"),
        "acme": group(will="write", rita="read"),
        "acme/web": {"tokens": tokens("acme/web", "read", "write")},
        "acme/site": {"public": True},
        "acme/open": {"public": True, "proposals": "accounts"},
        "acme/inner": {"internal": True, "proposals": "accounts"},
        "acme/secret": {"proposals": "accounts"},
        "acme/off": {"proposals": "off"},
        "acme/old": {"archived": True},
    }
)


def asked(secret: str, right: Right, on: Target) -> Decision:
    return decide(WORLD, shows(secret), NOW, right, on)


@pytest.mark.parametrize(
    ("secret", "repository"),
    [
        ("rita-write", "acme/web"),
        ("rita-propose", "acme/web"),
        ("will-write", "acme/web"),
        ("will-propose", "acme/web"),
        ("gus-write", "acme/open"),
        ("gus-write", "acme/inner"),
    ],
)
def test_an_account_may_propose_with_a_role_or_where_all_may(
    secret: str, repository: RepoId
) -> None:
    assert asked(secret, Right.PROPOSE, Proposing(repository)).answer is Ruling.ALLOWED
    assert asked(secret, Right.PROPOSE, repository).answer is Ruling.ALLOWED


@pytest.mark.parametrize(
    ("secret", "repository", "reason"),
    [
        ("rita-read", "acme/web", "allows only read"),
        ("will-read", "acme/web", "allows only read"),
        ("rita-refs", "acme/web", "is limited to refs"),
        ("acme/web-read", "acme/web", "needs an account"),
        ("acme/web-write", "acme/web", "needs an account"),
        ("acme/web-write", "acme/open", "needs an account"),
        ("gus-write", "acme/site", "needs a role"),
        ("gus-write", "acme/secret", "no acme/secret here"),
        ("rita-write", "acme/off", "--proposals members"),
        ("will-write", "acme/off", "--proposals members"),
        ("will-write", "acme/old", "is archived"),
        ("will-write", "gitquorum/access", "no gitquorum/access here"),
    ],
)
def test_a_refused_proposal_says_why(secret: str, repository: RepoId, reason: str) -> None:
    decision = asked(secret, Right.PROPOSE, Proposing(repository))
    assert decision.answer is not Ruling.ALLOWED
    assert reason in decision.reason


@pytest.mark.parametrize("by", [Credential(), Credential(operator=NodeId("node-1"))])
def test_nobody_proposes_without_an_account(by: Credential) -> None:
    decision = decide(WORLD, by, NOW, Right.PROPOSE, Proposing(RepoId("acme/open")))
    assert decision.answer is not Ruling.ALLOWED


@pytest.mark.parametrize("secret", ["rita-write", "rita-propose", "will-propose"])
def test_proposing_gives_no_right_to_write(secret: str) -> None:
    assert asked(secret, Right.WRITE, WEB).answer is Ruling.FORBIDDEN


def test_only_writers_may_send_objects_where_proposals_are_off() -> None:
    off = RepoId("acme/off")
    assert asked("will-write", Right.PROPOSE, off).answer is Ruling.ALLOWED
    assert asked("rita-write", Right.PROPOSE, off) == asked("rita-write", Right.WRITE, off)
    assert "accepts no proposals" in asked("will-propose", Right.PROPOSE, off).reason


def test_nobody_proposes_before_the_level_allows_it() -> None:
    earlier = replace(WORLD, level=9)
    decision = decide(earlier, shows("will-write"), NOW, Right.PROPOSE, Proposing(WEB))
    assert "needs cluster level 10" in decision.reason
    decision = decide(earlier, shows("rita-write"), NOW, Right.PROPOSE, WEB)
    assert decision.answer is Ruling.FORBIDDEN


@pytest.mark.parametrize(
    "record",
    [RepositoryRecord(proposals="off"), User(tokens={"bot": Token(sha256_of("x"), "propose")})],
)
def test_the_new_settings_wait_for_their_level(record: User | RepositoryRecord) -> None:
    check_level(record, 10)
    with pytest.raises(RecordRefused, match="needs cluster level 10"):
        check_level(record, 9)


def test_a_token_of_a_repository_cannot_be_limited_to_proposing() -> None:
    with pytest.raises(ValueError, match="use an account's token"):
        RepositoryRecord(tokens={"bot": Token(sha256_of("x"), "propose")})
