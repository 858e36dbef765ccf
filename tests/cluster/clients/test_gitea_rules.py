"""The import knows every field that a real Gitea sends."""

import shutil
import sys
from pathlib import Path

import pytest

from node.cli.importing.protection.reading import rules_at
from node.cli.importing.protection.source_rules import Merging, translate
from node.cli.importing.source import Remote
from tests.support.cluster.gitea import gitea
from tests.support.fakes.command_cluster import Recorder

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long]

MAIN = "refs/heads/main"
WEB = "/repos/bench/web"


def test_giteas_defaults_are_copied_and_its_restrictions_are_named():
    program = shutil.which("gitea") or shutil.which("gitea", path=Path(sys.prefix, "gitea", "bin"))
    if not program:
        pytest.skip("Gitea is not installed; run: make gitea")
    with gitea(program) as old:
        url = old.url.replace("://", f"://x:{old.token}@")

        def imported():
            return translate(rules_at(Remote(f"{url}/bench/web.git"), Recorder()), [MAIN], MAIN)

        old.call("POST", "/user/repos", {"name": "web", "private": True, "auto_init": True})
        assert imported().missing == []

        enforced = {
            "block_admin_merge_override": True,
            "block_on_outdated_branch": True,
            "block_on_rejected_reviews": True,
            "dismiss_stale_approvals": True,
            "ignore_stale_approvals": True,
            "required_approvals": 2,
            "unprotected_file_patterns": "docs/**",
        }
        old.call("POST", f"{WEB}/branch_protections", {"rule_name": "main", **enforced})
        found = imported()
        assert found.missing == []
        assert found.rules[MAIN].approvals == 2
        assert found.rules[MAIN].strict

        methods = {"has_pull_requests": True, "allow_merge_commits": False, "allow_rebase": False}
        old.call("PATCH", WEB, methods | {"default_merge_style": "squash"})
        old.call("PATCH", WEB, methods | {"default_delete_branch_after_merge": True})
        assert imported().merging == Merging({"squash"}, True, is_complete=True, warnings=[])
        old.call(
            "POST",
            f"{WEB}/tag_protections",
            {"name_pattern": "v*", "whitelist_usernames": ["bench"]},
        )
        assert imported().missing == [
            "the rule v* for tags: it names people, teams or keys of the source",
        ]
