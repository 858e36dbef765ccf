"""Tests unmodified OpenTofu with GitHub's provider on four nodes.
``tools/terraform`` installs both programs."""

import json
import os
import subprocess
from urllib.parse import parse_qs

import pytest
from githubkit.webhooks import verify

from node.cli.client.rest import request
from node.cli.deploy.local import git_credentials
from node.cli.deploy.local.home import Home
from tests import ROOT
from tests.support.cluster.harness import UP_TIMEOUT_S, Cluster, free_port_range
from tests.support.fakes.hooks import HttpReceiver
from tests.support.github import file
from tests.support.values.ssh import public_line
from tests.support.waiting import wait

PREFIX = ROOT / ".venv/terraform"

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.loopback_only,
    pytest.mark.skipif(
        not (PREFIX / "bin/tofu").exists(), reason="OpenTofu is missing: run tools/terraform"
    ),
]

CONFIGURATION = """
terraform {
  required_providers {
    github = { source = "registry.terraform.io/hashicorp/github" }
  }
}
variable "url" {}
variable "receiver" {}
variable "key" {}
variable "changed" { default = false }
variable "issues" { default = false }
variable "reviews" { default = false }
variable "code_owners" { default = false }

provider "github" {
  base_url       = var.url
  owner          = "acme"
  write_delay_ms = 1
}
resource "github_repository" "web" {
  name        = "web"
  description = var.changed ? "The shop" : "The site"
  visibility  = var.changed ? "public" : "private"
  auto_init   = true
  has_issues  = var.issues
  topics      = var.changed ? ["shop"] : ["site", "go"]

  allow_auto_merge       = var.changed
  allow_merge_commit     = var.changed
  allow_rebase_merge     = !var.changed
  delete_branch_on_merge = !var.changed
}
resource "github_repository_deploy_key" "flux" {
  repository = github_repository.web.name
  title      = "Flux (production)"
  key        = var.key
  read_only  = !var.changed
}
resource "github_repository_autolink_reference" "jira" {
  repository          = github_repository.web.name
  key_prefix          = "JIRA-"
  target_url_template = "https://jira.example/<num>"
  is_alphanumeric     = !var.changed
}
resource "github_repository_webhook" "ci" {
  repository = github_repository.web.name
  events     = ["push"]
  configuration {
    url          = "${var.receiver}/events"
    content_type = var.changed ? "json" : null
    secret       = var.changed ? "second secret" : "first secret"
  }
}
resource "github_repository_collaborator" "bob" {
  repository = github_repository.web.name
  username   = "bob"
  permission = var.changed ? "admin" : "pull"
}
resource "github_team" "platform" {
  name        = "Platform Team"
  description = var.changed ? "Runs the shop" : null
}
resource "github_team_membership" "eve" {
  team_id  = github_team.platform.id
  username = "eve"
  role     = var.changed ? "maintainer" : "member"
}
resource "github_team_repository" "platform" {
  team_id    = github_team.platform.id
  repository = github_repository.web.name
  permission = var.changed ? "admin" : "push"
}
resource "github_branch_protection_v3" "main" {
  repository     = github_repository.web.name
  branch         = "main"
  enforce_admins = var.changed
  restrictions {
    users = ["ada"]
    teams = [github_team.platform.slug]
  }
  required_status_checks {
    strict   = var.changed
    contexts = var.changed ? null : ["ci/build", "old"]
    checks   = var.changed ? ["ci/build", "lint"] : null
  }
  dynamic "required_pull_request_reviews" {
    for_each = var.reviews ? [1] : []
    content {
      required_approving_review_count = 2
      dismiss_stale_reviews           = true
      require_code_owner_reviews      = var.code_owners
      bypass_pull_request_allowances {
        users = ["ada"]
        teams = [github_team.platform.slug]
      }
    }
  }
}
"""
GRAPHQL_RULE = """
resource "github_branch_protection" "release" {
  repository_id = github_repository.web.node_id
  pattern       = "release/*"
}
"""


@pytest.fixture
def receiver():
    with HttpReceiver() as made:
        yield made


@pytest.fixture
def nodes(tmp_path, receiver):
    made = Cluster(tmp_path, "direct", base_port=free_port_range(4))
    env = {
        "GITQUORUM_ACCESS": "tokens",
        "GITQUORUM_HOOK_TARGETS": json.dumps([receiver.url]),
        "LOGNAME": "ada",
    }
    try:
        made.cli(
            "up",
            "--nodes",
            "4",
            "--base-port",
            str(made.base_port),
            "--broker",
            "direct",
            env=env,
            timeout_s=UP_TIMEOUT_S,
        )
        yield made
    finally:
        made.close()


def test_opentofu_can_create_update_and_destroy_resources(nodes, receiver, tmp_path):
    def tofu(*arguments, code=0, **variables):
        given = {
            "url": f"{nodes.url(outsider)}/",
            "receiver": receiver.url,
            "key": key,
            **variables,
        }
        env = {
            f"TF_VAR_{name}": str(value).lower() if isinstance(value, bool) else value
            for name, value in given.items()
        }
        env |= {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "GITHUB_TOKEN": token,
            "TF_INPUT": "0",
        }
        command = [PREFIX / "bin/tofu", *arguments, "-no-color"]
        ran = subprocess.run(
            command, cwd=folder, env=env, capture_output=True, text=True, timeout=180, check=False
        )
        assert ran.returncode == code, ran.stdout + ran.stderr
        return " ".join((ran.stdout + ran.stderr).split())

    def apply(**variables):
        tofu("apply", "-auto-approve", **variables)
        assert "No changes" in tofu("plan", "-detailed-exitcode", **variables)
        return records()

    def records():
        return nodes.get(1, "/access", **bearer).body["records"]

    def rule_of(records):
        ((pattern, rule),) = records["acme/web"]["protect"].items()
        assert pattern == "refs/heads/main"
        return rule | {"statuses": set(rule["statuses"])}

    def push(path, secret, branch="main"):
        """Commits a file, and returns the body of the event after checking its signature."""
        answer = request(
            nodes.url(2),
            "PUT",
            f"/api/v3/repos/acme/web/contents/{path}",
            body=file(branch=branch),
            headers=bearer,
        )
        oid = answer.body["commit"]["sha"].encode()
        wait(lambda: any(oid in each.body for each in receiver.posted), 60, "the event arrives")
        posted = next(each for each in receiver.posted if oid in each.body)
        assert verify(secret, posted.body, posted.headers["X-Hub-Signature-256"])
        return posted.headers["Content-Type"], posted.body.decode()

    accounts = {"bob": {"kind": "user"}, "eve": {"kind": "user"}, "acme": {"kind": "group"}}
    token = git_credentials.secrets(Home(nodes.home))[0]
    bearer = {"Authorization": f"Bearer {token}"}
    key = public_line()
    folder = tmp_path / "tofu"
    outsider = 4
    assert request(nodes.url(1), "PATCH", "/access", body=accounts, headers=bearer).ok
    folder.mkdir()
    (folder / "main.tf").write_text(CONFIGURATION)
    tofu("init", f"-plugin-dir={PREFIX / 'plugins'}")

    assert "set has_issues to false" in tofu(
        "apply", "-auto-approve", "-target=github_repository.web", code=1, issues=True
    )
    assert nodes.get(1, "/repos/acme/web", **bearer).status == 404

    first = apply()
    team = "acme-platform-team"
    assert first["acme/web"]["grants"] == {"bob": "read", team: "write"}
    rule = {
        "push": [team, "ada", "admin"],
        "force": ["admin"],
        "statuses": {"ci/build", "old"},
        "bypass": ["admin"],
    }
    assert rule_of(first) == rule | {"terraform": "contexts"}
    assert [each["may"] for each in first["acme/web"]["keys"].values()] == ["read"]
    assert first["acme/web"]["forbidden_methods"] == ["merge"]
    assert first["acme/web"]["delete_merged_branches"] is True
    assert first["acme/web"]["topics"] == ["go", "site"]
    assert first["acme/web"]["autolinks"] == {"JIRA-": {"url": "https://jira.example/<num>"}}
    assert first[team]["members"] == {"eve": "read"}
    kind, body = push("one", "first secret")
    assert kind == "application/x-www-form-urlencoded"
    assert json.loads(parse_qs(body)["payload"][0])["ref"] == "refs/heads/main"

    # The provider's default for strict is no choice to let untested files land.
    assert "Set strict to true" in tofu("apply", "-auto-approve", code=1, reviews=True)
    assert rule_of(records()) == rule_of(first)

    (outsider,) = (node for node in range(1, 5) if not nodes.folder_of(node, "acme/web").exists())
    # The owner's choice must cause no difference in the plan.
    nodes.cli("repo", "merging", "acme", "--methods", "squash,rebase", "--delete-branches")
    second = apply(changed=True)
    assert second["acme/web"]["forbidden_methods"] == ["rebase"]
    assert "delete_merged_branches" not in second["acme/web"]
    assert second["acme/web"]["about"] == "The shop"
    assert second["acme/web"]["autolinks"]["JIRA-"]["numeric"] is True
    assert second["acme/web"]["public"] is True
    assert second["acme/web"]["terraform_auto_merge"] is True
    assert second["acme/web"]["grants"] == {"bob": "admin", team: "admin"}
    rule = {"push": [team, "ada"], "force": [], "statuses": {"ci/build", "lint"}, "strict": True}
    assert rule_of(second) == rule | {"terraform": "checks"}
    refused = request(
        nodes.url(2), "PUT", "/api/v3/repos/acme/web/contents/untested", body=file(), headers=bearer
    )
    assert refused.status == 422
    assert "lint is missing" in refused.body["message"]
    topic = {
        "ref": "refs/heads/topic",
        "sha": nodes.get(1, "/api/v3/repos/acme/web/commits/main", **bearer).body["sha"],
    }
    assert request(
        nodes.url(2), "POST", "/api/v3/repos/acme/web/git/refs", body=topic, headers=bearer
    ).ok
    assert second[team]["members"] == {"eve": "admin"}
    nodes.cli("hook", "rotate", "--now", "--yes")
    kind, body = push("two", "second secret", "topic")
    assert kind == "application/json"
    assert json.loads(body)["ref"] == "refs/heads/topic"

    reviewed = rule_of(apply(changed=True, reviews=True, code_owners=True))
    assert reviewed == rule_of(second) | {
        "approvals": 2,
        "code_owners": True,
        "skip_review": [team, "ada"],
        "github_flags": ["dismiss_stale_reviews"],
    }
    assert rule_of(apply(changed=True)) == rule_of(second)

    # Approvals that the configuration lacks are removed only after a plan has shown that.
    nodes.cli("repo", "protect", "acme/web", "main", "--approvals", "1")
    planned = tofu("plan", "-detailed-exitcode", code=2, changed=True)
    assert "- required_pull_request_reviews {" in planned
    assert rule_of(apply(changed=True)) == rule_of(second)
    second = records()

    # A refused rule changes nothing, and the next plan still shows the rule as missing.
    (folder / "graphql.tf").write_text(GRAPHQL_RULE)
    said = tofu("apply", "-auto-approve", code=1, changed=True)
    assert "github_branch_protection.release" in said.partition("Error:")[2]
    assert records() == second
    assert "1 to add, 0 to change" in tofu("plan", "-detailed-exitcode", code=2, changed=True)
    (folder / "graphql.tf").unlink()

    tofu("destroy", "-auto-approve", changed=True)
    assert records().keys() == {"ada", *accounts, team}
    assert records()[team] == {"kind": "removed"}
    assert nodes.get(1, "/repos/acme/web", **bearer).status == 404
