"""Tests each access rule with a table of cases, and compares the whole policy with a slow reference
model."""

from collections.abc import Iterator
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.protocol.model.ids import NodeId, RepoId
from node.records.access.records import Name, check_name
from node.records.access.roles import roles_of
from node.records.access.rules import (
    CLUSTER,
    Credential,
    Login,
    Right,
    Ruling,
    decide,
    hidden,
    identify,
    right_of,
)
from node.records.access.state import AccessState
from tests.support.values.access import NOW, access, group, shows, tokens, user
from tests.unit.records.access.worlds import ACCOUNTS, REPOSITORIES, World, role, weaker, worlds

OPERATOR = Credential(operator=NodeId("node-1"))
NOBODY = Credential()

WORLD = access(
    {
        "ada": user("ada", admin=True),
        "bob": user("bob"),
        "carol": user("carol"),
        "dave": user("dave"),
        "eve": user("eve"),
        "acme": group(bob="admin", carol="write"),
        "qa": group(dave="admin"),
        "acme/web": {"grants": {"qa": "read"}, "tokens": tokens("acme/web", "read", "write")},
        "acme/site": {"public": True},
        "acme/old": {"archived": True},
    }
)


def asked(who: Credential | str, right: Right, on: str, world: AccessState = WORLD) -> Ruling:
    name: Name = CLUSTER if on == CLUSTER else check_name(on)
    return decide(
        world, who if isinstance(who, Credential) else shows(who), NOW, right, name
    ).answer


@pytest.mark.parametrize(
    ("who", "private", "public", "group", "cluster"),
    [
        (OPERATOR, Right.OPERATOR, Right.OPERATOR, Right.OPERATOR, Right.OPERATOR),
        ("ada-all", Right.ADMIN, Right.ADMIN, Right.ADMIN, Right.ADMIN),
        ("ada-write", Right.WRITE, Right.WRITE, Right.WRITE, Right.WRITE),
        ("bob-all", Right.ADMIN, Right.ADMIN, Right.ADMIN, Right.NONE),
        ("bob-read", Right.READ, Right.READ, Right.READ, Right.NONE),
        ("carol-all", Right.WRITE, Right.WRITE, Right.WRITE, Right.NONE),
        ("dave-all", Right.PROPOSE, Right.READ, Right.NONE, Right.NONE),
        ("eve-all", Right.NONE, Right.READ, Right.NONE, Right.NONE),
        ("acme/web-write", Right.WRITE, Right.READ, Right.NONE, Right.NONE),
        ("acme/web-read", Right.READ, Right.READ, Right.NONE, Right.NONE),
        (NOBODY, Right.NONE, Right.FETCH, Right.NONE, Right.NONE),
        ("a wrong token", Right.NONE, Right.NONE, Right.NONE, Right.NONE),
    ],
)
def test_each_client_has_exactly_its_expected_rights(
    who: Credential | str, private: Right, public: Right, group: Right, cluster: Right
) -> None:
    for on, highest in (
        ("acme/web", private),
        ("acme/site", public),
        ("acme", group),
        (CLUSTER, cluster),
    ):
        allowed = [right for right in Right if asked(who, right, on) is Ruling.ALLOWED]
        assert allowed == [right for right in Right if right <= highest], on


@pytest.mark.parametrize(
    ("who", "right", "on", "answer", "reason"),
    [
        (
            NOBODY,
            Right.FETCH,
            "acme/web",
            "unidentified",
            "this needs read on acme/web: sign in with a token",
        ),
        (
            NOBODY,
            Right.WRITE,
            "acme/site",
            "unidentified",
            "this needs write on acme/site: sign in with a token",
        ),
        (
            "wrong",
            Right.FETCH,
            "acme/site",
            "unidentified",
            "this token is unknown or was revoked: use another one",
        ),
        ("eve-all", Right.FETCH, "acme/web", "hidden", "no acme/web here, or eve may not read it"),
        (
            "eve-all",
            Right.FETCH,
            "acme/none",
            "hidden",
            "no acme/none here, or eve may not read it",
        ),
        (
            "eve-all",
            Right.WRITE,
            "acme/site",
            "forbidden",
            "this needs write on acme/site, and eve has read: ask an admin",
        ),
        (
            "eve-all",
            Right.ADMIN,
            "acme",
            "forbidden",
            "this needs admin on acme, and eve has none: ask an admin",
        ),
        (
            "bob-all",
            Right.ADMIN,
            "*",
            "forbidden",
            "this needs admin on the cluster, and bob has none: ask an admin",
        ),
        (
            "ada-all",
            Right.OPERATOR,
            "*",
            "forbidden",
            "this needs operator on the cluster, and ada has admin: ask an operator",
        ),
        (
            "bob-read",
            Right.WRITE,
            "acme/web",
            "forbidden",
            (
                "this needs write on acme/web, and the token bob/read allows only read: "
                "use another one"
            ),
        ),
        (
            OPERATOR,
            Right.WRITE,
            "acme/old",
            "forbidden",
            (
                "the repository acme/old is archived, "
                "and accepts no pushes until an admin unarchives it"
            ),
        ),
        (
            OPERATOR,
            Right.WRITE,
            "gitquorum/access",
            "forbidden",
            "the repository gitquorum/access is reserved for the access records: "
            "the nodes maintain it",
        ),
        (
            OPERATOR,
            Right.ADMIN,
            "gitquorum/access",
            "forbidden",
            "the repository gitquorum/access is reserved for the access records: "
            "the nodes maintain it",
        ),
        (
            "ada-all",
            Right.ADMIN,
            "gitquorum/selfcheck",
            "forbidden",
            "the name gitquorum/selfcheck is reserved for the cluster's own use: ask an operator",
        ),
        (
            "ada-all",
            Right.ADMIN,
            "health",
            "forbidden",
            "the name health is reserved: choose another one",
        ),
    ],
)
def test_a_refusal_explains_how_to_get_access(
    who: Credential | str, right: Right, on: str, answer: str, reason: str
) -> None:
    credential = who if isinstance(who, Credential) else shows(who)
    decision = decide(WORLD, credential, NOW, right, CLUSTER if on == CLUSTER else check_name(on))
    assert decision.answer.value == answer
    assert decision.reason == reason


def test_a_missing_repository_gets_the_same_answer_as_a_hidden_one() -> None:
    decision = decide(WORLD, shows("eve-all"), NOW, Right.FETCH, RepoId("acme/web"))
    assert decision == hidden(decision.who, RepoId("acme/web"))


def test_an_archived_repository_can_be_read_and_unarchived() -> None:
    assert asked("bob-all", Right.READ, "acme/old") is Ruling.ALLOWED
    assert asked("bob-all", Right.WRITE, "acme/old") is Ruling.FORBIDDEN
    assert asked("bob-all", Right.ADMIN, "acme/old") is Ruling.ALLOWED


def test_history_identifies_a_client_by_its_token_name() -> None:
    names = [
        identify(WORLD, each, NOW).name
        for each in (shows("bob-all"), shows("acme/web-read"), OPERATOR, NOBODY)
    ]
    assert names == ["bob/all", "acme/web/read", "operator/node-1", "anonymous"]


def test_a_token_is_valid_through_the_end_of_its_expiry_date() -> None:
    token = {"sha256": shows("old").sha256, "ends": NOW.date().isoformat()}
    world = access({"bob": {"kind": "user", "tokens": {"old": token}}})
    assert (
        decide(world, shows("old"), NOW, Right.ADMIN, check_name("bob")).answer is Ruling.FORBIDDEN
    )
    assert identify(world, shows("old"), NOW).ends == NOW.date()
    late = decide(world, shows("old"), NOW + timedelta(days=1), Right.READ, check_name("bob/x"))
    assert late.answer is Ruling.UNIDENTIFIED
    assert "bob/old ended on 2027-06-01" in late.reason


def test_repository_tokens_still_work_after_the_owner_is_disabled() -> None:
    world = access(
        {
            "bob": user("bob", disabled=True),
            "bob/x": {"public": True, "tokens": tokens("bob/x", "write")},
        }
    )
    decision = decide(world, shows("bob-all"), NOW, Right.FETCH, check_name("bob/x"))
    assert decision.answer is Ruling.UNIDENTIFIED
    assert "bob is disabled" in decision.reason
    assert asked("bob/x-write", Right.WRITE, "bob/x", world) is Ruling.ALLOWED


def test_the_access_list_shows_who_has_which_role_and_why() -> None:
    records = {
        "ada": user("ada", admin=True),
        "bob": user("bob"),
        "carol": user("carol"),
        "dave": user("dave"),
        "eve": user("eve", disabled=True),
        "qa": group(dave="admin"),
        "acme": group(carol="admin", eve="admin"),
        "acme/web": {
            "public": True,
            "grants": {"bob": "write", "qa": "read"},
            "tokens": tokens("acme/web", "read"),
        },
    }
    table = "\n".join(
        f"{who} {may} {why}"
        for _, (who, may, why) in roles_of(access(records), RepoId("acme/web"), NOW)
    )
    assert table == (
        "ada admin cluster admin\n"
        "bob write granted\n"
        "carol admin member of acme\n"
        "dave read member of qa\n"
        "read read repository token\n"
        "everybody read public"
    )


@given(
    worlds,
    st.sampled_from(ACCOUNTS),
    st.sampled_from(REPOSITORIES),
    st.sampled_from(["read", "write", "all"]),
)
def test_rights_agree_with_the_slow_model(
    world: World, account: str, repository: str, may: str
) -> None:
    state = access(world)
    right = Right.NONE
    if account in world and not world[account]["disabled"]:
        right = Right[
            weaker(role(world, account, repository), "admin" if may == "all" else may).upper()
        ]
    who = identify(state, shows(f"{account}-{may}"), NOW)
    assert right_of(state, who, RepoId(repository)) is right


@given(worlds, st.sampled_from(REPOSITORIES))
def test_the_access_list_of_a_repository_agrees_with_the_slow_model(
    world: World, repository: str
) -> None:
    """Accounts that have only public access may be left out."""
    told = {who: str(may) for _, (who, may, _) in roles_of(access(world), RepoId(repository), NOW)}
    for account in ACCOUNTS:
        active = account in world and not world[account]["disabled"]
        default = told.get("everybody", told.get("all", "none")) if active else "none"
        expected = role(world, account, repository) if active else "none"
        assert told.get(account, default) == expected


def lesser(world: World) -> Iterator[World]:
    """Yields every variant of ``world`` with one record, grant or member removed."""
    for name, record in world.items():
        yield {other: world[other] for other in world if other != name}
        for field in record.keys() & {"grants", "members"}:
            for gone in record[field]:
                yield {
                    **world,
                    name: {
                        **record,
                        field: {who: record[field][who] for who in record[field] if who != gone},
                    },
                }


@given(
    worlds.flatmap(
        lambda world: st.tuples(st.just(world), st.sampled_from([world, *lesser(world)]))
    )
)
def test_removing_a_record_grant_or_member_never_adds_a_right(pair: tuple[World, World]) -> None:
    before, after = map(access, pair)
    for secret in [
        f"{holder}-{may}" for holder in (*ACCOUNTS, *REPOSITORIES) for may in ("read", "all")
    ]:
        for repository in map(RepoId, REPOSITORIES):
            now, then = (
                right_of(each, identify(each, shows(secret), NOW), repository)
                for each in (after, before)
            )
            assert now <= then, (secret, repository)


# ---------------------------------------------------------------- logins

SUBJECT = "repo:octo/web:ref:refs/heads/main"
JOB = {"issuer": "github", "sub": SUBJECT, "claims": {"repository_id": "456", "event_name": "push"}}
LOGINS = access(
    {
        "bob": user("bob", links={"corp": "00u1"}),
        "eve": user("eve", links={"corp": "00u2"}, disabled=True),
        "acme/web": {"jobs": {"deploy": JOB}},
        "acme/docs": {
            "jobs": {
                "look": {**JOB, "may": "read"},
                "any": {**JOB, "sub": "repo:octo/web", "claims": {}},
            }
        },
        "eve/trap": {"jobs": {"bob": {"issuer": "corp", "sub": "00u1"}}},
    }
)


def signed(issuer: str, subject: str, **claims: str) -> Credential:
    return Credential(login=Login(issuer, subject, frozenset(claims.items())))


def test_a_linked_login_acts_as_its_account() -> None:
    bob = signed("corp", "00u1")
    assert identify(LOGINS, bob, NOW).name == "bob/corp"
    assert asked(bob, Right.ADMIN, "bob", LOGINS) is Ruling.ALLOWED
    assert identify(LOGINS, bob, NOW, RepoId("eve/trap")).holder == "bob", (
        "no repository takes it over"
    )
    for stranger in (signed("github", "00u1"), signed("corp", "00u2"), signed("corp", "bob")):
        assert asked(stranger, Right.FETCH, "bob/x", LOGINS) is Ruling.UNIDENTIFIED


def test_refusing_an_unlinked_login_explains_how_to_link_it() -> None:
    told = decide(LOGINS, signed("corp", "auth0|5; rm"), NOW, Right.FETCH, RepoId("bob/x")).reason
    assert "gitquorum user link NAME corp 'auth0|5; rm'" in told
    assert "gitquorum repo job bob/x NAME corp 'auth0|5; rm'" in told


def test_a_ci_job_gets_access_only_if_all_its_token_claims_match() -> None:
    said = {"repository_id": "456", "event_name": "push", "ref": "refs/heads/main"}
    job = signed("github", SUBJECT, **said)
    for on, highest in (
        ("acme/web", Right.WRITE),
        ("acme/docs", Right.READ),
        ("acme/api", Right.NONE),
    ):
        allowed = [right for right in Right if asked(job, right, on, LOGINS) is Ruling.ALLOWED]
        assert allowed == [right for right in Right if right <= highest], on
    assert identify(LOGINS, job, NOW, RepoId("acme/web")).name == "acme/web/deploy"
    for other in ({**said, "repository_id": "457"}, {"repository_id": "456"}, {}):
        assert (
            asked(signed("github", SUBJECT, **other), Right.FETCH, "acme/web", LOGINS)
            is Ruling.UNIDENTIFIED
        )
    assert (
        asked(signed("github", f"{SUBJECT}x", **said), Right.FETCH, "acme/web", LOGINS)
        is Ruling.UNIDENTIFIED
    )
    assert (
        asked(signed("corp", SUBJECT, **said), Right.FETCH, "acme/web", LOGINS)
        is Ruling.UNIDENTIFIED
    )
    assert ("deploy", Right.WRITE, "CI job, by github") in dict(
        roles_of(LOGINS, RepoId("acme/web"), NOW)
    ).values()
