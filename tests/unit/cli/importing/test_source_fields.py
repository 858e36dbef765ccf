"""Each field of a source's rule or merge settings is copied, harmless, or named.
The answers have the fields that the hosts send with their default settings."""

import json
from copy import deepcopy

import pytest
from githubkit_schemas.latest.models import FullRepository

from node.cli.importing.protection import github
from node.cli.importing.protection.fields import parsed
from node.cli.importing.protection.reading import rules_at
from node.cli.importing.protection.rule import Allowed, Rule
from node.cli.importing.protection.source_rules import translate
from node.cli.importing.source import Remote
from node.common.answers.access import ProtectionRule
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder

MAIN = "refs/heads/main"
NOBODY, ADMINS, WRITERS = Allowed
OFF = {"enabled": False}
ON = {"enabled": True}
MAINTAINERS = {"id": 1, "access_level": 40, "access_level_description": "Maintainers"}
QUEUE = {"check_response_timeout_minutes": 60, "grouping_strategy": "ALLGREEN"}
NO_SECRETS = {"secret_scanning_push_protection": {"status": "enabled"}}
CLASSIC = "/branches/main/protection"

GITHUB = {
    "": {
        "full_name": "acme/web",
        "default_branch": "main",
        "merges_url": "https://example.org/merges",
        "has_pull_requests": True,
        "pull_request_creation_policy": "all",
        "allow_merge_commit": True,
        "allow_squash_merge": True,
        "allow_rebase_merge": True,
        "allow_auto_merge": False,
        "merge_commit_title": "MERGE_MESSAGE",
        "merge_commit_message": "PR_TITLE",
        "squash_merge_commit_title": "COMMIT_OR_PR_TITLE",
        "squash_merge_commit_message": "COMMIT_MESSAGES",
        "web_commit_signoff_required": False,
        "stargazers_count": 3,
        "security_and_analysis": {
            "secret_scanning": {"status": "enabled"},
            "secret_scanning_push_protection": {"status": "disabled"},
        },
    },
    "/branches": [{"name": "main", "protected": True}],
}
ANSWERS = {
    "gitea": {
        "": {
            "full_name": "acme/web",
            "has_pull_requests": True,
            "allow_merge_commits": True,
            "allow_squash_merge": True,
            "allow_rebase": True,
            "allow_rebase_explicit": True,
            "allow_merge_update": True,
            "default_merge_style": "merge",
            "pull_requests_creation_restriction": "reader",
            "immutable_releases": False,
        },
        "/branch_protections": [
            {
                "rule_name": "main",
                "priority": 1,
                "require_merge_queue": False,
                "merge_queue": QUEUE | {"merge_method": "squash"},
                "created_at": "2026-01-01T00:00:00Z",
            }
        ],
        "/tag_protections": [{"id": 1, "name_pattern": "v*", "whitelist_teams": []}],
    },
    "gitlab": {
        "": {
            "path_with_namespace": "acme/web",
            "merge_requests_enabled": True,
            "merge_requests_access_level": "enabled",
            "can_create_merge_request_in": True,
            "merge_method": "merge",
            "squash_option": "default_off",
            "remove_source_branch_after_merge": True,
            "printing_merge_request_link_enabled": True,
            "protect_merge_request_pipelines": True,
            "requirements_enabled": True,
            "approvals_before_merge": 0,
            "merge_request_title_regex": None,
            "http_url_to_repo": "https://example.org/acme/web.git",
            "ci_default_git_depth": 20,
            "container_expiration_policy": {"cadence": "1d", "enabled": True},
            "duo_secret_detection_fp_enabled": True,
            "pages_access_level": "private",
            "warn_about_potentially_unwanted_characters": True,
        },
        "/protected_branches": [
            {
                "id": 1,
                "name": "main",
                "push_access_levels": [dict(MAINTAINERS)],
                "merge_access_levels": [dict(MAINTAINERS)],
                "unprotect_access_levels": [],
                "inherited": False,
            }
        ],
        "/protected_tags": [{"name": "v*", "create_access_levels": [dict(MAINTAINERS)]}],
        "/approval_rules": [
            {"id": 1, "name": "All Members", "rule_type": "any_approver", "approvals_required": 1}
        ],
        "/approvals": {"reset_approvals_on_push": True, "require_password_to_approve": False},
        "/push_rule": {"id": 1, "project_id": 2, "branch_name_regex": "", "max_file_size": 0},
    },
    "classic": {
        **GITHUB,
        CLASSIC: {
            "url": "https://example.org/protection",
            "required_status_checks": {
                "contexts_url": "https://example.org/contexts",
                "checks": [{"context": "ci", "app_id": None}],
            },
            "required_pull_request_reviews": {"dismiss_stale_reviews": True},
            "enforce_admins": OFF | {"url": "https://example.org/admins"},
            "block_creations": OFF,
            "allow_fork_syncing": OFF,
        },
        "graphql": {
            "mergeQueue": None,
            "branchProtectionRules": {
                "pageInfo": {"hasNextPage": False},
                "nodes": [{"pattern": "main", "matchingRefs": {"nodes": [{"name": "main"}]}}],
            },
        },
    },
    "ruleset": {
        **GITHUB,
        "/rulesets": [{"id": 1}],
        "/rulesets/1": {
            "id": 1,
            "name": "trunk",
            "source": "acme/web",
            "source_type": "Repository",
            "current_user_can_bypass": "never",
            "conditions": {"ref_name": {"include": [MAIN], "exclude": []}},
            "rules": [
                {
                    "type": "pull_request",
                    "parameters": {
                        "allowed_merge_methods": ["merge", "squash", "rebase"],
                        "require_extra_approval_for_unattributed_changes": True,
                    },
                },
                {"type": "deletion"},
            ],
        },
    },
    "gitquorum": {
        "": {"repo_id": "acme/web"},
        "/protection": {
            "repo_id": "acme/web",
            "rules": [
                dict(
                    ProtectionRule(
                        pattern=MAIN,
                        owner=None,
                        push=["write"],
                        force=[],
                        statuses=["ci"],
                        strict=True,
                        bypass=[],
                        reporters=["write"],
                        approvals=1,
                        approvers=["write"],
                        code_owners=True,
                        skip_review=[],
                    )
                )
            ],
        },
    },
}
PREFIXES = {
    "gitea": "/api/v1/repos/acme/web",
    "gitlab": "/api/v4/projects/acme%2Fweb",
    "classic": "/api/v3/repos/acme/web",
    "ruleset": "/api/v3/repos/acme/web",
    "gitquorum": "/repos/acme/web",
}
GITEA_METHODS = "allow_merge_commits", "allow_squash_merge", "allow_rebase"
GITEA_RULE = "gitea", "/branch_protections", 0
GITLAB_RULE = "gitlab", "/protected_branches", 0
CLASSIC_REVIEWS = "classic", CLASSIC, "required_pull_request_reviews"
CLASSIC_NODE = "classic", "graphql", "branchProtectionRules", "nodes", 0
RULESET_REVIEWS = "ruleset", "/rulesets/1", "rules", 0, "parameters"


def imported(place, refs=(MAIN,), **fields):
    """``place`` is a host, followed by the path to the object that gets the fields."""
    host, *path = place
    answers = changed = deepcopy(ANSWERS[host])
    for step in path:
        changed = changed[step]
    changed.update(fields)

    def answer(asked):
        route = asked.path.partition("?")[0].removeprefix(PREFIXES[host])
        body = answers.get(route)
        if route == "/api/graphql":
            body = {"data": {"repository": answers.get("graphql")}}
        status = 404 if body is None else 200
        return status, json.dumps(body).encode(), {"Content-Type": "application/json"}

    with answering(Server(otherwise=answer)) as server:
        url = server.url.replace("://", "://x:secret@")
        found = rules_at(Remote(f"{url}/acme/web.git"), Recorder())
    return translate(found, refs, MAIN)


@pytest.mark.parametrize("host", ANSWERS)
def test_default_settings_are_copied_completely(host):
    found = imported([host])
    assert found.missing == []
    assert MAIN in found.rules


def test_the_import_knows_each_field_of_githubs_schema_for_a_repository():
    fields = {each.alias or name for name, each in FullRepository.model_fields.items()}
    given = dict.fromkeys(fields.difference(github.Settings.__struct_fields__), True)
    _, unknown = parsed(given, github.Settings)
    assert unknown == ["it sets web_commit_signoff_required, which the import cannot copy"]


@pytest.mark.parametrize(
    "place",
    [
        GITEA_RULE,
        (*GITEA_RULE, "merge_queue"),
        ("gitea", "/tag_protections", 0),
        ("gitea", ""),
        GITLAB_RULE,
        (*GITLAB_RULE, "push_access_levels", 0),
        ("gitlab", "/protected_tags", 0),
        ("gitlab", "/approval_rules", 0),
        ("gitlab", "/approvals"),
        ("gitlab", "/push_rule"),
        ("gitlab", ""),
        ("classic", CLASSIC),
        CLASSIC_REVIEWS,
        ("classic", CLASSIC, "required_status_checks", "checks", 0),
        ("classic", ""),
        ("ruleset", "/rulesets/1"),
        ("ruleset", "/rulesets/1", "conditions"),
        ("ruleset", "/rulesets/1", "rules", 1),
        RULESET_REVIEWS,
        ("gitquorum", "/protection"),
        ("gitquorum", "/protection", "rules", 0),
    ],
    ids=str,
)
def test_an_unknown_field_is_named_if_it_is_set_and_the_rest_is_copied(place):
    found = imported(place, two_person_rule=True, notary=False)
    (sentence,) = found.missing
    assert "two_person_rule" in sentence
    assert "notary" not in sentence
    assert found.rules == imported(place).rules


@pytest.mark.parametrize(
    ("value", "is_set"),
    [(ON, True), ({"days": 0}, True), ("x", True), (OFF, False), ([], False), (None, False)],
)
def test_an_unknown_field_may_have_any_type(value, is_set):
    assert bool(imported(("classic", CLASSIC), waiting_time=value).missing) is is_set


@pytest.mark.parametrize(
    ("place", "fields", "words"),
    [
        (("gitea", ""), dict.fromkeys(GITEA_METHODS, False), "methods that do not exist here"),
        (("gitea", ""), {"has_pull_requests": False}, "it takes no pull requests"),
        (("gitea", ""), {"immutable_releases": True}, "immutable_releases"),
        (GITEA_RULE, {"rule_name": "{main,{v1,v2}}"}, "its pattern has no equivalent"),
        (("gitlab", ""), {"merge_method": "rebase_merge"}, "rebase_merge"),
        (("gitlab", ""), {"prevent_merge_without_jira_issue": True}, "jira"),
        (("gitlab", "/push_rule"), {"deny_delete_tag": True}, "push_rule.deny_delete_tag"),
        (GITLAB_RULE, {"unprotect_access_levels": [{"access_level": 60}]}, "may not remove"),
        ((*GITLAB_RULE, "push_access_levels", 0), {"member_role_id": 7}, "names people"),
        (("classic", ""), {"web_commit_signoff_required": True}, "signoff"),
        (("classic", ""), {"security_and_analysis": NO_SECRETS}, "pushes that contain secrets"),
        (("gitlab", ""), {"pre_receive_secret_detection_enabled": True}, "secret_detection"),
        (("classic",), {"graphql": None}, "its merge queue and required deployments cannot"),
        (CLASSIC_NODE, {"requiresDeployments": True}, "deployments"),
        (CLASSIC_NODE, {"bypassForcePushAllowances": {"totalCount": 1}}, "names people"),
        (("ruleset", "/rulesets/1", "rules", 1), {"type": "cooling_off"}, "it has cooling_off"),
    ],
    ids=str,
)
def test_a_requirement_that_has_no_equivalent_is_named(place, fields, words):
    (sentence,) = imported(place, **fields).missing
    assert words in sentence


@pytest.mark.parametrize(
    ("place", "fields", "methods"),
    [
        (("gitea", ""), {"allow_merge_commits": False, "allow_rebase": False}, "squash"),
        (GITEA_RULE, {"require_merge_queue": True}, "squash"),
        (("gitlab", ""), {"squash_option": "always"}, "squash"),
        (("gitlab", ""), {"squash_option": "never"}, "merge rebase"),
        (("gitlab", ""), {"merge_method": "ff"}, "squash rebase"),
        (("classic", ""), {"allow_squash_merge": False}, "merge rebase"),
        (
            ("classic", "graphql"),
            {"mergeQueue": {"configuration": {"mergeMethod": "MERGE"}}},
            "merge",
        ),
        (("classic", "graphql"), {"mergeQueue": {"configuration": None}}, "merge squash rebase"),
        (RULESET_REVIEWS, {"allowed_merge_methods": ["squash"]}, "squash"),
    ],
    ids=str,
)
def test_the_methods_of_the_settings_of_a_rule_and_of_a_queue_are_copied(place, fields, methods):
    found = imported(place, **fields)
    assert found.missing == []
    assert found.merging.methods == set(methods.split())


def test_the_default_branch_keeps_its_method_if_the_rules_contradict_each_other():
    def with_queue(name, method):
        return {
            "rule_name": name,
            "require_merge_queue": True,
            "merge_queue": {"merge_method": method},
        }

    rules = [with_queue("release", "merge"), with_queue("main", "squash")]
    found = imported(["gitea"], **{"/branch_protections": rules})
    assert found.merging.methods == {"squash"}
    (sentence,) = found.missing
    assert sentence.startswith("the rule release: it merges only by merge")


@pytest.mark.parametrize(
    ("host", "field"),
    [
        ("gitea", "default_delete_branch_after_merge"),
        ("gitlab", "remove_source_branch_after_merge"),
        ("classic", "delete_branch_on_merge"),
    ],
)
@pytest.mark.parametrize("deletes", [True, False])
def test_the_deletion_of_merged_branches_is_copied(host, field, deletes):
    assert imported((host, ""), **{field: deletes}).merging.deletes_branches is deletes


def test_methods_that_rest_hides_from_a_reader_are_read_from_graphql():
    hidden = {"full_name": "acme/web", "has_pull_requests": True}
    graphql = ANSWERS["classic"]["graphql"] | {"allow_rebase_merge": False}
    found = imported(["classic"], graphql=graphql, **{"": hidden})
    assert found.merging.methods == {"merge", "squash"}


def test_a_repository_without_pull_requests_restricts_no_method():
    settings = dict.fromkeys(("has_pull_requests", "allow_merge_commits", "allow_rebase"), False)
    answers = {"": {"full_name": "acme/web", **settings}, "/branch_protections": []}
    assert imported(["gitea"], **answers).missing == []


def test_a_push_rule_is_named_although_no_branch_is_protected():
    answers = {"/protected_branches": [], "/push_rule": {"reject_unsigned_commits": True}}
    assert imported(["gitlab"], **answers).missing == ["the repository: it requires signed commits"]


@pytest.mark.parametrize(
    ("place", "fields"),
    [
        (GITEA_RULE, {"require_merge_queue": True, "merge_queue": {"merge_method": "merge"}}),
        (("gitlab", ""), {"merge_trains_enabled": True}),
        (("classic", "graphql"), {"mergeQueue": {"configuration": {"mergeMethod": "MERGE"}}}),
        (("ruleset", "/rulesets/1", "rules", 0), {"type": "merge_queue", "parameters": QUEUE}),
    ],
    ids=str,
)
def test_a_queue_becomes_a_strict_rule_that_requires_pull_requests(place, fields):
    found = imported(place, **fields)
    assert found.missing == []
    assert found.rules[MAIN].strict
    assert found.rules[MAIN].approvals is not None


@pytest.mark.parametrize(
    ("place", "fields", "field", "value"),
    [
        (GITEA_RULE, {"block_on_codeowner_reviews": True}, "code_owners", True),
        (GITEA_RULE, {"enable_merge_whitelist": True}, "push", NOBODY),
        (GITEA_RULE, {"enable_push": True, "enable_force_push": True}, "force", NOBODY),
        (
            GITEA_RULE,
            {
                "enable_push": True,
                "enable_force_push": True,
                "enable_deletion": True,
                "required_approvals": 1,
            },
            "force",
            WRITERS,
        ),
        (GITLAB_RULE, {"code_owner_approval_required": True}, "code_owners", True),
        (GITLAB_RULE, {"allow_force_push": True, "push_access_levels": []}, "force", NOBODY),
        (("classic", CLASSIC), {"enforce_admins": OFF}, "force", NOBODY),
        (("classic", CLASSIC), {"allow_deletions": ON}, "force", NOBODY),
        (CLASSIC_REVIEWS, {"require_last_push_approval": True}, "approvals", 1),
        (RULESET_REVIEWS, {"require_last_push_approval": True}, "approvals", 1),
    ],
    ids=str,
)
def test_a_field_means_the_same_as_at_the_source(place, fields, field, value):
    found = imported(place, **fields)
    assert found.missing == []
    assert getattr(found.rules[MAIN], field) == value


def test_admins_take_the_place_of_the_people_who_may_push():
    listed = {"enable_push_whitelist": True, "push_whitelist_usernames": ["carol"]}
    found = imported(GITEA_RULE, enable_push=True, **listed)
    assert (
        found.rules[MAIN].stored() == Rule(force=NOBODY, approvals=0, skip_review=ADMINS).stored()
    )


def test_gitea_ignores_the_case_of_a_plain_name():
    assert MAIN in imported(GITEA_RULE, rule_name="Main").rules


def test_a_wildcard_in_giteas_tags_matches_slashes():
    found = imported(("gitea", "/tag_protections", 0), name_pattern="*-final")
    assert "refs/tags/**/*-final" in found.rules
