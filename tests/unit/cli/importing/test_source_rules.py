"""The source's patterns become this cluster's, and a single URL leads to its host's rules."""

import pytest

from node.cli.importing.protection.globs import Glob
from node.cli.importing.protection.reading import rules_at
from node.cli.importing.protection.rule import Allowed, Rule
from node.cli.importing.protection.source_rules import SourceRule, SourceRules, translate
from node.cli.importing.source import Remote
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder

HEADS = "refs/heads/"
REFS = [HEADS + each for each in ("main", "v1", "v2/fix", "release/1", "team/2-stable")]
JSON = {"Content-Type": "application/json"}


def translated(glob, *exceptions, rule=Rule()):  # noqa: B008
    globs = [Glob(HEADS + each) for each in (glob, *exceptions)]
    return translate(SourceRules([SourceRule("r", globs[:1], rule, [], globs[1:])]), REFS, None)


@pytest.mark.parametrize(
    ("glob", "patterns"),
    [
        ("release/*", ["release/*"]),
        ("**", ["*"]),
        ("**/*-stable", ["**/*-stable"]),
        ("**-stable", ["**/*-stable"]),
        ("a**z", ["a*/**/*z", "a*z"]),
        ("{main,next}", ["main", "next"]),
    ],
)
def test_a_glob_becomes_equivalent_patterns(glob, patterns):
    found = translated(glob)
    assert sorted(found.rules) == [HEADS + each for each in patterns]
    assert found.missing == []


@pytest.mark.parametrize(
    ("globs", "branches"),
    [
        (["*"], ["main", "v1"]),
        (["v*"], ["v1"]),
        (["v[0-9]"], ["v1"]),
        (["v?/**"], ["v2/fix"]),
        (["v**", "v1"], ["v2/fix"]),
        (["[z-a]"], []),
        (["**a" * 20], []),
    ],
)
def test_without_an_equivalent_the_existing_branches_are_protected_and_the_rule_is_named(
    globs, branches
):
    found = translated(*globs)
    assert sorted(found.rules) == [HEADS + each for each in branches]
    assert len(found.missing) == 1


def test_a_rule_beyond_the_limits_is_reserved_for_admins():
    found = translated("main", rule=Rule(approvals=1000))
    assert found.rules == {f"{HEADS}main": Rule(push=Allowed.ADMINS)}
    assert len(found.missing) == 1


@pytest.mark.parametrize(
    ("url", "fails"),
    [
        ("git@127.0.0.1:acme/web.git", True),
        ("ssh://git@127.0.0.1:3021/acme/web.git", True),
        ("alias:acme/web", True),
        ("ada@127.0.0.1:/srv/web.git", False),
        ("file:///srv/web.git", False),
        ("/srv/a:b.git", False),
        ("C:\\web.git", False),
    ],
)
def test_a_hosts_ssh_address_is_no_proof_that_there_are_no_rules(url, fails):
    assert bool(rules_at(Remote(url), Recorder()).problems) is fails


def test_a_single_url_gets_gits_password_and_never_the_token_of_another_host(monkeypatch):
    monkeypatch.setenv("GITQUORUM_SOURCE_TOKEN", "other")
    answers = {
        "/tea/api/v1/repos/acme/web": {"full_name": "acme/web"},
        "/tea/api/v1/repos/acme/web/branch_protections": [{"rule_name": "main"}],
    }

    def answer(asked):
        if asked.headers.get("Authorization") != "Basic YWRhOnB3":
            return 401, {}, JSON
        return (200, answers[asked.path], JSON) if asked.path in answers else (404, {}, JSON)

    with answering(Server(otherwise=answer)) as host:
        url = f"{host.url}/tea/acme/web.git"
        assert "HTTP 401" in rules_at(Remote(url), Recorder()).problems[0]
        found = rules_at(Remote(url.replace("://", "://ada:pw@")), Recorder())
    assert [each.name for each in found.rules] == ["main"]
    assert not any("other" in each.headers.get("Authorization", "") for each in host.asked)


def test_a_plain_server_has_no_rules():
    with answering(Server(otherwise=lambda _: (404, b"<h1>Not Found</h1>", {}))) as host:
        found = rules_at(Remote(f"{host.url}/git/web.git"), Recorder())
    assert found.problems == []
    assert len(found.warnings) == 1
