"""A rule on GitHub that names people, teams or roles names their accounts and groups here."""

import json

import pytest

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import GITHUB, Host
from node.cli.importing.people.directory import NOBODY, Directory
from node.cli.importing.protection import github
from node.cli.importing.protection.source_rules import Lack
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.github.people import FakeOrganization
from tests.support.fakes.github.rest import NOT_FOUND, parts_of, user
from tests.support.fakes.source_host import Waits

BOB, MIA, REX, STRANGER = 2, 3, 4, 99
OPS, LEADS = 100, 101
RELEASER = 7000
KNOWN = Directory(
    accounts={1: "ada", BOB: "robert", MIA: "mia", REX: "rex"},
    groups={OPS: "acme-ops", LEADS: "acme-leads"},
    owners=["ada"],
)
ON = {"enabled": True}
LISTED = {"users": [user("bob", BOB), user("gone", STRANGER)], "teams": [{"id": OPS}], "apps": []}


def rule_from(answers, directory=KNOWN, force_pushers=()):
    """Returns the stored rule and what it lacks."""
    acme = FakeOrganization()
    for login in ("bob", "mia", "rex"):
        acme.add(login)
    acme.add_team("ops")
    acme.add_team("leads")
    people = {"ada": "admin", "bob": "write", "mia": "maintain", "rex": "releaser"}
    acme.add_repository("web", people=people, teams={"ops": "write", "leads": "maintain"})
    allowances = {"totalCount": len(force_pushers), "nodes": [{"actor": a} for a in force_pushers]}
    node = {"pattern": "main", "matchingRefs": {"nodes": [{"name": "main"}]}}
    nodes = [node | {"bypassForcePushAllowances": allowances}] * ("/branches" in answers)
    rules = {"branchProtectionRules": {"pageInfo": {"hasNextPage": False}, "nodes": nodes}}
    answers = {
        "/api/graphql": {"data": {"repository": rules}},
        "/orgs/acme/custom-repository-roles": {
            "custom_roles": [{"id": RELEASER, "name": "releaser"}]
        },
        **answers,
    }

    def answer(asked):
        path = parts_of(asked)[0].removeprefix("/repos/acme/web")
        if path not in answers:
            return acme.answer(asked) or NOT_FOUND
        return 200 if answers[path] else 403, json.dumps(answers[path]).encode(), {}

    with answering(Server(otherwise=answer)) as server:
        host = Host(GITHUB, server.url, f"{server.url}/api/v3", "acme")
        api = SourceApi("secret", Recorder(), Waits())
        (found,) = github.read(api, host, "acme/web", "main", directory).rules
    return found.rule.stored(), found.lacks


def classic(**protection):
    branches = [{"name": "main", "protected": True}]
    return {"/branches": branches, "/branches/main/protection": {"enforce_admins": ON} | protection}


def ruleset(*actors, mode="always"):
    rules = [{"type": each} for each in ("update", "deletion", "pull_request")]
    rules.append(
        {
            "type": "required_status_checks",
            "parameters": {"required_status_checks": [{"context": "ci"}]},
        }
    )
    listed = [
        {"actor_type": kind, "actor_id": number, "bypass_mode": mode} for kind, number in actors
    ]
    return {
        "/rulesets": [{"id": 1}],
        "/rulesets/1": {"id": 1, "rules": rules, "bypass_actors": listed},
    }


def test_the_listed_people_and_teams_may_push_beside_admins_and_maintainers():
    rule, lacks = rule_from(classic(restrictions=LISTED))
    assert rule["push"] == ["acme-leads", "acme-ops", "admin", "mia", "robert"]
    assert lacks == []


def test_the_listed_people_may_skip_the_review_but_not_the_statuses():
    reviews = {"required_approving_review_count": 1, "bypass_pull_request_allowances": LISTED}
    checks = {"contexts": ["ci"]}
    rule, lacks = rule_from(
        classic(required_pull_request_reviews=reviews, required_status_checks=checks)
    )
    assert (rule["skip_review"], rule["bypass"], lacks) == (["acme-ops", "robert"], [], [])


def test_nobody_may_push_to_a_locked_branch_whoever_is_listed():
    assert rule_from(classic(restrictions=LISTED, lock_branch=ON))[0]["push"] == []


@pytest.mark.parametrize(("deletes", "force"), [(True, ["acme-ops", "robert"]), (False, [])])
def test_the_listed_people_may_force_push_if_they_may_delete_too(deletes, force):
    actors = [{"__typename": "User", "id": BOB}, {"__typename": "Team", "id": OPS}, None]
    rule, lacks = rule_from(classic(allow_deletions={"enabled": deletes}), force_pushers=actors)
    assert (rule["force"], lacks) == (force, [])


@pytest.mark.parametrize(
    ("actor", "exempt"),
    [
        (("Team", OPS), ["acme-ops"]),
        (("User", BOB), ["robert"]),
        (("OrganizationAdmin", None), ["ada"]),
        (("RepositoryRole", 5), ["admin"]),
        (("RepositoryRole", 4), ["write"]),
        (("RepositoryRole", 2), ["acme-leads", "admin", "mia"]),
        (("RepositoryRole", RELEASER), ["rex"]),
    ],
    ids=str,
)
def test_whoever_may_bypass_a_ruleset_is_exempt_from_all_of_it(actor, exempt):
    rule, lacks = rule_from(ruleset(actor))
    assert [rule[each] for each in ("push", "force", "bypass", "skip_review")] == [exempt] * 4
    assert lacks == []


@pytest.mark.parametrize(
    ("answers", "lack"),
    [
        (ruleset(("Team", STRANGER)), Lack.PEOPLE),
        (ruleset(("Team", BOB)), Lack.PEOPLE),
        (ruleset(("EnterpriseOwner", None)), Lack.PEOPLE),
        (
            ruleset(("RepositoryRole", RELEASER)) | {"/orgs/acme/custom-repository-roles": None},
            Lack.PEOPLE,
        ),
        (ruleset(("Integration", BOB)), Lack.APPS),
        (ruleset(("DeployKey", None)), Lack.DEPLOY_KEYS),
        (ruleset(("Team", OPS), mode="pull_request"), "only in pull requests"),
    ],
)
def test_an_exception_that_cannot_be_copied_is_named_and_given_to_nobody(answers, lack):
    rule, (sentence,) = rule_from(answers)
    assert lack in sentence
    assert rule["push"] == rule["skip_review"] == []


@pytest.mark.parametrize("answers", [classic(restrictions=LISTED), ruleset(("RepositoryRole", 2))])
def test_without_imported_people_only_admins_remain(answers):
    rule, lacks = rule_from(answers, NOBODY)
    assert (rule["push"], lacks) == (["admin"], [Lack.PEOPLE])
