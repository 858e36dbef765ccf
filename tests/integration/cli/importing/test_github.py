"""``repo import --all`` moves an organization from a mock of GitHub to a real node."""

import pytest

from tests.support.fakes.github.people import FakeOrganization
from tests.support.fakes.github.pulls import FakePulls
from tests.support.fakes.github.rest import time_at, user
from tests.support.fakes.source_host import migration
from tests.support.values.ssh import public_line

pytestmark = pytest.mark.slow

WEB = "/api/v3/repos/acme/web"
NO_RULES = {"branchProtectionRules": {"pageInfo": {"hasNextPage": False}, "nodes": []}}


@pytest.fixture
def moving(tmp_path, capsys, monkeypatch):
    return lambda: migration(tmp_path, capsys, monkeypatch, product="github")


def serve(move, *fakes):
    otherwise = move.host.otherwise

    def answer(asked):
        for fake in fakes:
            if found := fake.answer(asked):
                return found
        if asked.path == "/api/graphql":
            return 200, {"data": {"repository": NO_RULES}}, {}
        return otherwise(asked)

    move.host.otherwise = answer


def change(work, number, *texts):
    """Returns commits on top of the branch, which only the pull request's ref keeps."""
    base = work.tip()
    commits = [work.commit(each) for each in texts]
    work.git("update-ref", f"refs/pull/{number}/head", commits[-1])
    work.git("reset", "--quiet", "--hard", base)
    return commits


async def read(move, path):
    answer = await move.shell.rest("GET", f"{WEB}/{path}")
    assert answer.ok, answer
    return answer.body


async def test_an_organization_arrives_with_its_people_rules_and_pull_requests(moving, tmp_path):
    async with moving() as move:
        work = move.add("web", private=True, default_branch="main")
        (work.path / "CODEOWNERS").write_text("* @acme/core\n")
        work.git("add", "CODEOWNERS")
        base = work.commit()

        acme = FakeOrganization(base="read")
        acme.add("bob", public_line())
        acme.add("mia")
        acme.add("eve", is_member=False)
        core = acme.add_team("core", "mia")
        acme.add_team("front", "bob", parent="core")
        acme.add_repository("web", people={"eve": "triage"}, teams={"core": "maintain"})
        reviews = {"required_approving_review_count": 1, "require_code_owner_review": True}
        ruleset = {
            "id": 1,
            "conditions": {"ref_name": {"include": ["refs/heads/main"]}},
            "rules": [{"type": "pull_request", "parameters": reviews}],
            "bypass_actors": [{"actor_type": "Team", "actor_id": core, "bypass_mode": "always"}],
        }
        move.answer("web", "/rulesets", [{"id": 1}])
        move.answer("web", "/rulesets/1", ruleset)

        github = FakePulls()
        (proposed,) = change(work, 1, "From a deleted fork")
        draft = github.open(1, head=proposed, base=base, fork=None, draft=True, user=None)
        github.review(draft, "APPROVED")
        github.review(draft, "PENDING", "Unsent")
        first, head = change(work, 2, "One", "Two")
        pull = github.open(2, head=head, base=base, user=user("renovate[bot]", 9, "Bot"))
        github.dismiss(pull, github.review(pull, "CHANGES_REQUESTED", "No"), "Fixed")
        lines = {"path": "file", "diff_hunk": "@@ -1 +1 @@\n-old", "original_line": 1}
        thread = github.comment_on_line(pull, side="LEFT", original_commit_id=first, **lines)
        github.comment_on_line(pull, "Yes", side="LEFT", in_reply_to_id=thread["id"], **lines)
        github.comment_on_line(pull, "Rename it", path="file", subject_type="file")
        comment = github.comment(pull, "Frist")
        github.merge(pull, work.commit("Squashed (#2)"))
        serve(move, acme, github)

        assert await move.run(f"--people {tmp_path}/acme.txt --yes") == {"web": "imported"}

        people = ("ada", "bob", "mia", "eve")
        roles = [await read(move, f"collaborators/{each}/permission") for each in people]
        assert [each["permission"] for each in roles] == ["admin", "write", "write", "read"]
        rule = (await move.records())["acme/web"]["protect"]["refs/heads/main"]
        assert rule["skip_review"] == ["acme-core"]
        assert await read(move, "codeowners/errors") == {"errors": []}

        opened = await read(move, "pulls/1")
        assert (opened["state"], opened["draft"], opened["head"]["sha"]) == ("open", True, proposed)
        assert opened["user"]["login"] == "ghost[imported]"
        (approval,) = await read(move, "pulls/1/reviews")
        assert (approval["user"]["login"], approval["imported_state"]) == ("bob", "APPROVED")
        merged = await read(move, "pulls/2")
        assert (merged["merge_commit_sha"], merged["merged_by"]["login"]) == (work.tip(), "bob")
        assert merged["user"]["login"].startswith("renovate")
        on_lines = await read(move, "pulls/2/comments")
        assert [(each["body"], each["side"], each["subject_type"]) for each in on_lines] == [
            ("Here?", "LEFT", "line"),
            ("Yes", "LEFT", "line"),
            ("Rename it", "RIGHT", "file"),
        ]
        assert on_lines[0]["original_commit_id"] == first
        assert on_lines[1]["in_reply_to_id"] == on_lines[0]["id"]

        move.host.asked.clear()
        assert await move.run("--update") == {"web": "unchanged"}
        assert not any(b"reviewThreads" in each.body for each in move.host.asked)
        comment |= {"body": "First", "updated_at": time_at(1000)}
        assert await move.run("--update") == {"web": "updated"}
        assert "First" in [each["body"] for each in await read(move, "issues/2/comments")]


@pytest.mark.parametrize("reason", ["only to a token", "a gitquorum cluster"])
async def test_pull_requests_stay_behind_if_graphql_cannot_be_asked(moving, monkeypatch, reason):
    async with moving() as move:
        work = move.add("web", anonymous=True)
        github = FakePulls()
        github.open(1, head=change(work, 1, "Work")[0], base=work.tip())
        serve(move, github)
        if "token" in reason:
            monkeypatch.delenv("GITQUORUM_SOURCE_TOKEN")
        else:
            rules = {"repo_id": "acme/web", "rules": []}
            move.host.answer("GET /repos/acme/web/protection", 200, rules)
        assert await move.run() == {"web": "imported"}
        assert any(reason in each for each in move.found["web"]["notes"])
        assert move.found["web"]["left_behind"]["pull_requests"] == 1
