"""Tests ``gitquorum user``, ``group``, ``token``, ``repo grant`` and ``access`` against the real
rules for edits."""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import hypothesis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.cli.client import records
from node.cli.client.errors import CommandError, ConsentNeeded, Exit
from node.cli.client.patches import difference
from node.cli.client.records import change
from node.cli.client.rest import NodeSilent, acting_with
from node.cli.client.tokens import Holder
from node.cli.command.access import (
    groups,
    jobs,
    links,
    log,
    offboarding,
    offspring,
    protect,
    revocations,
    tokens,
    transfer,
    users,
)
from node.cli.command.access.offboarding import Choices
from node.cli.command.access.rule_options import RuleOptions
from node.cli.command.access.tokens import whose
from node.cli.command.output import Output
from node.cli.command.repo import settings
from node.records.access.edit import merged
from tests.support.exits import refused
from tests.support.fakes.access_node import AccessNode
from tests.support.fakes.canned_server import answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.values.access import group, user

Capture = pytest.CaptureFixture[str]


def printed(capsys: Capture) -> list[str]:
    """Returns the lines on stdout, without trailing table padding."""
    return [line.rstrip() for line in capsys.readouterr().out.splitlines()]


WORLD: dict[str, dict[str, Any]] = {
    "ada": user("ada", admin=True),
    "bob": user("bob"),
    "acme": group(bob="write"),
    "alice/project": {
        "grants": {"bob": "write"},
        "tokens": {"ci": {"sha256": "0" * 64, "by": "bob/read"}},
    },
}


class Secrets:
    """A fake credential store that contains an operator password and the token of the user
    ``ada``."""

    def secret(self, url: str) -> str:
        return "gqo_operator"

    def own(self, url: str) -> str:
        return "ada-all"


@pytest.fixture
def node() -> Iterator[AccessNode]:
    with (
        answering(AccessNode(WORLD, "alice/project", "carol/old", "Team/Shop")) as made,
        acting_with(Secrets()),
    ):
        assert isinstance(made, AccessNode)
        yield made


# ---------------------------------------------------------------- people


def test_a_new_account_gets_a_token_and_its_git_credentials_are_printed(
    node: AccessNode, capsys: Capture
) -> None:
    users.add(node.url, "dave", Output(), admin=False)
    said = capsys.readouterr().out
    assert said.splitlines() == [
        "dave can use git now. Git will ask for",
        "  Username: dave",
        "  Password: gqt_1      (shown once; expires 2028-05-31)",
    ]
    assert node.record("dave")["tokens"]["first"]["may"] == "all"
    assert not node.record("dave").get("admin")


def test_a_new_user_becomes_the_owner_of_repositories_under_that_name(
    node: AccessNode, capsys: Capture
) -> None:
    added = users.add(node.url, "carol", Output(), admin=True)
    assert node.record("carol")["admin"]
    assert added["repositories"] == ["carol/old"]
    assert "carol/old" in capsys.readouterr().out


def test_adding_an_existing_user_fails_and_changes_nothing(node: AccessNode) -> None:
    before = node.record("bob")
    with refused(
        Exit.FAILED, "bob exists already; for another token: gitquorum token create NAME --user bob"
    ):
        users.add(node.url, "bob", Recorder(), admin=True)
    assert node.record("bob") == before


@pytest.mark.parametrize(
    ("name", "match"),
    [("Bob", "in lower case: bob"), ("a/b", "letters, digits"), ("x.", "in a dot")],
)
def test_an_invalid_name_is_refused_before_any_request(
    node: AccessNode, name: str, match: str
) -> None:
    with refused(Exit.USAGE, match):
        users.add(node.url, name, Recorder(), admin=False)
    assert not node.asked


def agree(question: str) -> None:
    pass


def without_terminal(question: str) -> None:
    raise ConsentNeeded(question)


def test_a_user_can_be_disabled_and_enabled(node: AccessNode, capsys: Capture) -> None:
    offboarding.disable(node.url, "bob", Output(), Choices(), agree, agree)
    assert node.record("bob")["disabled"]
    said = capsys.readouterr().out
    assert all(words in said.splitlines()[-1] for words in ("bob is locked out", "10 s"))
    users.enable(node.url, "bob", Output())
    assert "disabled" not in node.record("bob")


def test_revoking_all_includes_logins(node: AccessNode, capsys: Capture) -> None:
    change(node.url, {"bob": {"links": {"corp": "00u1"}}}, "", check_with="")
    revocations.revoke_all(node.url, "bob", Output(), agree)
    assert node.record("bob") == {"kind": "user"}
    assert "gitquorum user link bob corp 00u1 --add" in capsys.readouterr().err


def test_a_new_secret_is_shown_even_if_the_node_stops_responding(
    node: AccessNode, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def silent(url: str, owner: str) -> list[str]:
        raise NodeSilent("it does not answer", sent=True)

    monkeypatch.setattr(users, "owned_by", silent)
    users.add(node.url, "dave", Output(), admin=False)
    assert "Password: gqt_" in capsys.readouterr().out


def test_removing_a_user_requires_confirmation_and_the_name_is_never_reused(
    node: AccessNode,
) -> None:
    with refused(Exit.USAGE, "Remove the .* bob"):
        offboarding.remove_user(node.url, "bob", Recorder(), Choices(), without_terminal)
    assert node.record("bob")["kind"] == "user"
    offboarding.remove_user(node.url, "bob", Recorder(), Choices(), lambda question: True)
    with refused(Exit.USAGE, "never used again"):
        users.add(node.url, "bob", Recorder(), admin=False)


def test_the_user_list_includes_all_pages_and_the_details_of_each_user(
    node: AccessNode, capsys: Capture
) -> None:
    offboarding.disable(node.url, "bob", Recorder(as_json=True), Choices(), agree, agree)
    capsys.readouterr()
    users.show_list(node.url, Output())
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert rows == [
        ["account", "state", "tokens", "groups"],
        ["ada", "admin", "3", "–"],
        ["bob", "locked", "out", "3", "acme"],
    ]


def test_admin_status_can_be_granted_and_revoked(node: AccessNode) -> None:
    users.edit(node.url, "bob", Recorder(), admin=True)
    assert node.record("bob")["admin"]
    users.edit(node.url, "bob", Recorder(), admin=False)
    assert not node.record("bob").get("admin")


def test_a_company_login_can_be_linked_to_an_account_and_unlinked(
    node: AccessNode, capsys: Capture
) -> None:
    links.link(node.url, "bob", "corp", "00u1", Output())
    assert capsys.readouterr().out == "bob can sign in with corp\n"
    assert node.record("bob")["links"] == {"corp": "00u1"}
    with refused(Exit.USAGE, "bob has this login already"):
        links.link(node.url, "ada", "corp", "00u1", Recorder())
    links.unlink(node.url, "bob", "corp", Output())
    assert "links" not in node.record("bob")


# ---------------------------------------------------------------- groups


def test_a_group_has_members_with_roles(node: AccessNode, capsys: Capture) -> None:
    groups.add(node.url, "team", Output())
    assert "Team/Shop" in capsys.readouterr().out
    groups.set_member(node.url, "team", "bob", "admin", Output())
    assert capsys.readouterr().out == ""
    groups.show_list(node.url, None, Output())
    assert printed(capsys)[1:] == ["acme   bob (write)", "team   bob (admin)"]
    groups.set_member(node.url, "team", "bob", "none", Output())
    assert not node.record("team").get("members")
    with refused(Exit.USAGE, "cannot refer to nobody"):
        groups.set_member(node.url, "team", "nobody", "read", Recorder())
    with refused(Exit.FAILED, "team exists already"):
        groups.add(node.url, "team", Recorder())


# ---------------------------------------------------------------- tokens


def test_token_creation_prints_only_the_secret_to_stdout(node: AccessNode, capsys: Capture) -> None:
    tokens.create(node.url, Holder("alice/project"), "nightly", Output(), may="read", days=None)
    said = capsys.readouterr()
    assert said.out == "gqt_1"
    assert said.err == (
        "      shown once; does not expire; to revoke it: "
        "gitquorum token revoke nightly --repo alice/project\n"
    )
    assert node.record("alice/project")["tokens"]["nightly"]["may"] == "read"


def test_token_commands_default_to_the_current_user_even_for_an_operator(
    node: AccessNode, capsys: Capture
) -> None:
    holder = whose(node.url, None, None)
    assert holder.name == "ada"
    tokens.create(node.url, holder, "laptop", Output(), may="write", days=90)
    assert capsys.readouterr().err.endswith(
        "expires 2027-08-30; to revoke it: gitquorum token revoke laptop\n"
    )
    assert node.asked[-1].headers["Authorization"] == "Bearer gqo_operator"


def test_an_operator_without_a_token_must_name_the_token_owner(node: AccessNode) -> None:
    class Operator(Secrets):
        def own(self, url: str) -> str:
            return ""

    with acting_with(Operator()), refused(Exit.USAGE, "the token's owner.*--user NAME"):
        whose(node.url, None, None)
    with refused(Exit.USAGE, "cannot be used together"):
        whose(node.url, "ada", "alice/project")


def test_a_token_can_be_replaced_only_by_rotating_it(node: AccessNode) -> None:
    bob = Holder("bob")
    with refused(Exit.FAILED, "to replace it: gitquorum token rotate read --user bob"):
        tokens.create(node.url, bob, "read", Recorder(), may="all", days=None)
    tokens.rotate(node.url, bob, "read", Recorder(as_json=True), days=None)
    held = node.record("bob")["tokens"]
    assert held["read"]["may"] == "read"
    assert held["read~"]["may"] == "read"
    with refused(Exit.NOT_FOUND, "bob has no token x; see: gitquorum token list --user bob"):
        tokens.rotate(node.url, bob, "x", Recorder(), days=None)


def test_listing_tokens_without_permission_is_an_error(node: AccessNode, capsys: Capture) -> None:
    tokens.show_list(node.url, Holder("carol/old"), Output())
    assert printed(capsys) == ["carol/old has no tokens"]
    node.answer("GET /access?limit=1000&entries=2000&name=bob", 200, {"records": {}, "next": None})
    with refused(Exit.NOT_FOUND, "bob does not exist, or you need"):
        tokens.show_list(node.url, Holder("bob"), Recorder())
    node.answer(
        "GET /access?limit=1000&entries=2000&name=alice/project", 200, {"records": {}, "next": None}
    )
    node.answer(
        "GET /repos/alice/project/access?account=everybody", 403, {"detail": "This needs admin."}
    )
    with refused(Exit.FAILED, "alice/project: This needs admin"):
        tokens.show_list(node.url, Holder("alice/project"), Recorder())


def test_revoking_a_token_also_revokes_its_predecessor(node: AccessNode) -> None:
    bob = Holder("bob")
    tokens.rotate(node.url, bob, "read", Recorder(as_json=True), days=None)
    tokens.revoke(node.url, bob, "read", Recorder())
    assert set(node.record("bob")["tokens"]) == {"write", "all"}
    with refused(Exit.NOT_FOUND, "bob has no token read"):
        tokens.revoke(node.url, bob, "read", Recorder())
    revocations.revoke_all(node.url, "bob", Recorder(), agree)
    assert "tokens" not in node.record("bob")


def test_a_token_is_not_reported_as_created_if_the_outcome_is_unknown(node: AccessNode) -> None:
    node.answer("POST /tokens", 202, {"transaction_id": "tx-1"})
    with refused(Exit.UNKNOWN, "outcome unknown: .*gitquorum token rotate laptop --user bob"):
        tokens.create(node.url, Holder("bob"), "laptop", Recorder(), may="write", days=None)


def test_an_aborted_revocation_reports_that_the_token_is_still_valid(node: AccessNode) -> None:
    node.answer("PATCH /access", 503, {"detail": "Quorum not reached."})
    with refused(Exit.UNAVAILABLE, "bob's token read still works: Quorum not reached"):
        tokens.revoke(node.url, Holder("bob"), "read", Recorder())
    node.answer("PATCH /access", 202, {"transaction_id": "tx-1"})
    with refused(Exit.UNKNOWN, "outcome unknown"):
        tokens.revoke(node.url, Holder("bob"), "read", Recorder())


def test_a_mass_revocation_revokes_the_tokens_of_the_caller_last(
    node: AccessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(records, "CHANGED_MAX", 1)
    monkeypatch.setattr(Secrets, "secret", Secrets.own)
    revocations.revoke_everybodys(node.url, Recorder(), agree)
    patched = [list(json.loads(each.body)) for each in node.asked if each.method == "PATCH"]
    assert patched[-1] == ["ada"]
    assert not any(node.record(name).get("tokens") for name in node.state.records)


def test_a_token_created_during_a_mass_revocation_is_reported(
    node: AccessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """bob gets a new token right after his old tokens are revoked, so the command must check him
    again."""

    def made_meanwhile(url: str, portion: dict[str, Any], failed: str, **options: Any) -> Any:
        answer = records.change(url, portion, failed, **options)
        records.change(url, {"bob": user("bob")}, failed, **options)
        return answer

    monkeypatch.setattr(offspring, "change", made_meanwhile)
    with refused(
        Exit.FAILED, "new credentials were created in the meantime for bob: run the command again"
    ):
        revocations.revoke_everybodys(node.url, Recorder(), agree)


def test_a_restricted_token_gets_an_explanation_when_it_lists_tokens(node: AccessNode) -> None:
    node.answer("GET /access?limit=1000&entries=2000&name=bob", 200, {"records": {}, "next": None})
    node.answer("GET /whoami", 200, {"name": "bob/write", "account": "bob"})
    with refused(Exit.FAILED, "the token bob/write may only revoke itself; .*--may all"):
        tokens.show_list(node.url, Holder("bob"), Recorder())


# ---------------------------------------------------------------- repositories


def test_a_new_grant_is_listed_with_its_reason(node: AccessNode, capsys: Capture) -> None:
    settings.grant(node.url, "Alice/Project", "bob", "admin", Output())
    assert capsys.readouterr().out == ""
    settings.show(node.url, "alice/project", Output())
    assert printed(capsys) == [
        "who  role   reason",
        "ada  admin  cluster admin",
        "bob  admin  granted",
        "ci   write  repository token",
    ]
    settings.grant(node.url, "alice/project", "bob", "none", Output())
    assert "grants" not in node.record("alice/project")


def test_repo_edit_changes_only_the_given_settings(node: AccessNode) -> None:
    node.answer("PATCH /repos/alice/project", 200, {"version": 3})
    settings.edit(
        node.url,
        "alice/project",
        Recorder(),
        {"public": True, "about": None, "archived": None},
        "develop",
    )
    patches = [(each.path, json.loads(each.body)) for each in node.asked if each.body]
    assert patches == [
        ("/repos/alice/project", {"head": "refs/heads/develop"}),
        ("/access", {"alice/project": {"public": True}}),
    ]
    assert node.record("alice/project")["public"]
    with refused(Exit.USAGE, "nothing to change"):
        settings.edit(node.url, "alice/project", Recorder(), {"public": None}, None)


def test_a_branch_can_be_protected_using_its_short_name(node: AccessNode, capsys: Capture) -> None:
    name = "alice/project"
    protect.protect(node.url, name, "release/*", Recorder(), RuleOptions(push=["acme"]))
    protect.protect(node.url, name, "main", Recorder(), RuleOptions())
    assert node.record(name)["protect"] == {
        "refs/heads/release/*": {"push": ("acme",)},
        "refs/heads/main": {},
    }
    protect.protect(node.url, name, None, Output(), RuleOptions())
    assert "refs/heads/release/*  acme          admin" in capsys.readouterr().out
    protect.protect(node.url, name, "release/*", Recorder(), RuleOptions(), off=True)
    assert set(node.record(name)["protect"]) == {"refs/heads/main"}


def test_authorizing_a_ci_job_again_replaces_its_required_claims(
    node: AccessNode, capsys: Capture
) -> None:
    name = "alice/project"
    job = {"issuer": "github", "subject": "repo:octo/web"}
    deploy = partial(jobs.job, node.url, name, Recorder(), "deploy", **job)
    deploy(claim=["repository_id=456", "event_name=push"])
    deploy(claim=["repository_id=457"], read=True)
    jobs.job(node.url, name, Output())
    assert capsys.readouterr().out.splitlines()[1].split() == [
        "deploy",
        "read",
        "github",
        "repo:octo/web",
        "repository_id=457",
    ]
    with refused(Exit.USAGE, "--claim needs a name and a value"):
        deploy(claim=["repository_id"], read=True)
    with refused(Exit.USAGE, "gitquorum repo job alice/project ci ISSUER SUBJECT"):
        jobs.job(node.url, name, Recorder(), "ci", read=True)
    jobs.job(node.url, name, Recorder(), "deploy", off=True)
    assert "jobs" not in node.record(name)


def test_a_revocation_warns_if_it_changes_nothing_or_leaves_other_access(node: AccessNode) -> None:
    output = Recorder()
    settings.grant(node.url, "carol/old", "bbo", "none", output)
    groups.set_member(node.url, "acme", "bbo", "none", output)
    settings.grant(node.url, "alice/project", "acme", "read", output)
    settings.grant(node.url, "alice/project", "bob", "none", output)
    settings.grant(node.url, "alice/project", "acme", "none", output)
    assert [line.partition(";")[0] for line in output.said] == [
        "bbo had no grant on carol/old",
        "bbo was not a member of acme",
        "bob still has read on alice/project: member of acme",
    ]


@pytest.mark.parametrize(
    ("pattern", "off", "said"),
    [
        ("HEAD", True, ["HEAD keeps the default rule"]),
        ("mian", True, ["there was no rule for refs/heads/mian"]),
        ("main", False, ["the rule for HEAD applies too, and may still refuse"]),
        ("refs/tags/v*", False, ["the rule for refs/tags/* applies too, and may still refuse"]),
        ("HEAD", False, []),
        ("release/*", False, []),
    ],
)
def test_overlapping_protection_rules_are_reported(
    node: AccessNode, pattern: str, off: bool, said: list[str]
) -> None:
    node.answer("GET /repos/alice/project", 200, {"head": "refs/heads/main"})
    output = Recorder()
    options = RuleOptions(force=None if off else ["write"])
    protect.protect(node.url, "alice/project", pattern, output, options, off=off)
    warnings = [line for line in output.said if not line.startswith("This will:")]
    assert [line.partition(";")[0] for line in warnings] == said


# ---------------------------------------------------------------- the access log


def test_the_log_says_where_to_find_a_repository(node: AccessNode) -> None:
    with pytest.raises(CommandError, match="column 'record'"):
        log.show(node.url, "acme/web", Output())


def test_the_log_describes_each_change_in_words(node: AccessNode, capsys: Capture) -> None:
    def change(record: str, before: Any, after: Any, problem: str = "") -> dict[str, Any]:
        at = "2027-06-01T08:15:30.123000Z"
        actor = "ada/laptop"
        return {
            "at": at,
            "actor": actor,
            "record": record,
            "before": before,
            "after": after,
            "problem": problem,
        }

    token = {"sha256": "1", "may": "all", "ends": "2027-06-01"}
    new = {"sha256": "2"}
    job = {"issuer": "github", "sub": "repo:octo/web"}
    last = [
        change(
            "bob",
            {"kind": "user"},
            {"kind": "user", "admin": True, "tokens": {"ci": token, "pc": {"sha256": "1"}}},
        ),
        change(
            "bob",
            {"kind": "user", "tokens": {"pc": {"sha256": "1"}}},
            {"kind": "user", "tokens": {"pc": new}},
        ),
        change(
            "acme/web",
            {"grants": {"bob": "read", "eve": "read"}},
            {"grants": {"bob": "write"}, "protect": {"HEAD": {}}},
        ),
        change(
            "acme/web",
            {"jobs": {"ci": job}},
            {"jobs": {"ci": {**job, "claims": {"event": "push"}}}},
        ),
        # Token hashes are shown only to cluster admins.
        change("acme/web", {}, {"tokens": {"ci": {}}}),
        change("eve", {"kind": "user"}, {"kind": "removed"}),
        change("dave", None, None, "the record is missing"),
    ]
    link = '</access/log?since=1&limit=100&account=bob>; rel="next"'
    node.answer(
        "GET /access/log?account=bob",
        200,
        {"changes": [change("bob", None, {"kind": "user"})], "next": 1},
        Link=link,
    )
    node.answer(
        "GET /access/log?since=1&limit=100&account=bob", 200, {"changes": last, "next": None}
    )
    log.show(node.url, "bob", Output())
    lines = [line.rstrip() for line in capsys.readouterr().out.splitlines()]
    assert lines[1] == "2027-06-01 08:15:30  ada/laptop  bob       added a user"
    assert [line[43:] for line in lines[2:]] == [
        "admin: yes",
        "token ci: all until 2027-06-01",
        "token pc: write",
        "token pc: a new secret",
        "grant bob: read → write",
        "grant eve: read → none",
        "protect HEAD: protected",
        "job ci: write by github repo:octo/web → write by github repo:octo/web event=push",
        "token ci: write",
        "removed",
        "the record is missing",
    ]


# ---------------------------------------------------------------- export and import


def test_an_import_restores_what_was_exported(
    node: AccessNode, capsys: Capture, tmp_path: Path
) -> None:
    transfer.export(node.url)
    file = tmp_path / "access.json"
    file.write_text(capsys.readouterr().out)
    assert transfer.import_(node.url, file, Recorder(), yes=True) == {}
    before = {name: node.record(name) for name in WORLD}
    offboarding.disable(node.url, "bob", Recorder(as_json=True), Choices(), agree, agree)
    revocations.revoke_all(node.url, "alice/project", Recorder(), agree)
    users.add(node.url, "eve", Recorder(as_json=True), admin=True)
    capsys.readouterr()
    transfer.import_(node.url, file, Output(), yes=False)
    assert {name: node.record(name) for name in WORLD} != before, "a dry run changes nothing"
    assert ["eve", "–", "removed"] in [
        line.split() for line in capsys.readouterr().out.splitlines()
    ]
    transfer.import_(node.url, file, Recorder(), yes=True)
    assert {name: node.record(name) for name in WORLD} == before
    assert node.record("eve") == {"kind": "removed"}


def test_an_import_skips_accounts_and_repositories_that_no_longer_exist(
    node: AccessNode, capsys: Capture, tmp_path: Path
) -> None:
    """After a restore, the file may mention a repository that is gone.
    The import must still disable users."""
    wanted = {
        **WORLD,
        "bob": {**user("bob"), "disabled": True},
        "carol": user("carol"),
        "gone/away": {"public": True},
        "alice/project": {
            "grants": {"bob": "write", "carol": "write"},
            "protect": {"refs/heads/x": {"push": ["carol", "bob"]}},
        },
    }
    (tmp_path / "file").write_text(json.dumps(wanted))
    users.add(node.url, "carol", Recorder(as_json=True), admin=False)
    offboarding.remove_user(node.url, "carol", Recorder(), Choices(), lambda _: True)
    output = Recorder()
    transfer.import_(node.url, tmp_path / "file", output, yes=True)
    assert node.record("bob")["disabled"]
    assert node.record("carol") == {"kind": "removed"}
    assert node.record("alice/project") == {
        "grants": {"bob": "write"},
        "protect": {"refs/heads/x": {"push": ("bob",)}},
    }
    assert all(words in output.said[0] for words in ("skipped", ": carol, gone/away"))
    assert (
        len([each for each in node.asked if each.method == "PATCH" and b"bob" in each.body]) == 1
    ), "all of it, or nothing"


@pytest.mark.parametrize("yes", [False, True])
@pytest.mark.parametrize(
    "mistake", [{"bob": user("bob", disabeld=True)}, {"acme": group(bbo="read")}]
)
def test_importing_an_invalid_file_changes_nothing(
    node: AccessNode, tmp_path: Path, mistake: dict[str, Any], yes: bool
) -> None:
    offboarding.disable(node.url, "bob", Recorder(), Choices(), agree, agree)
    (tmp_path / "file").write_text(json.dumps(WORLD | mistake))
    with refused(Exit.USAGE, "nothing was changed: .*(disabeld|bbo)"):
        transfer.import_(node.url, tmp_path / "file", Recorder(), yes=yes)
    assert node.record("bob")["disabled"]


def test_the_first_step_of_a_large_import_only_removes_rights(
    node: AccessNode, tmp_path: Path
) -> None:
    bob = {
        "disabled": True,
        "admin": True,
        "tokens": {"write": {"may": "read", "ends": "2027-01-01"}},
    }
    project = {"archived": True, "protect": {"refs/heads/x": {}}, "grants": {"ada": "read"}}
    change(node.url, {"bob": bob, "alice/project": project}, "", check_with="")
    (tmp_path / "file").write_text(
        json.dumps(WORLD | {f"p{number}": {"kind": "user"} for number in range(500)})
    )
    node.asked.clear()
    transfer.import_(node.url, tmp_path / "file", Recorder(), yes=True)
    first = next(json.loads(each.body) for each in node.asked if each.method == "PATCH")
    assert first == {"bob": {"admin": None}, "alice/project": {"grants": {"ada": None}}}


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"ada": 3}'])
def test_importing_a_file_without_records_is_refused(
    node: AccessNode, tmp_path: Path, text: str
) -> None:
    (tmp_path / "file").write_text(text)
    with refused(Exit.USAGE, "gitquorum access export"):
        transfer.import_(node.url, tmp_path / "file", Recorder(), yes=True)
    assert not node.asked


def test_export_requires_access_to_all_records(node: AccessNode) -> None:
    node.answer(
        "GET /whoami", 200, {"name": "bob/laptop", "account": "bob", "cluster_admin": False}
    )
    with refused(Exit.FAILED, "bob/laptop cannot see all records"):
        transfer.export(node.url)


@pytest.mark.slow
def test_a_large_import_is_sent_in_batches_in_dependency_order(
    node: AccessNode, tmp_path: Path
) -> None:
    people: dict[str, Any] = {f"p{number:038}": {"kind": "user"} for number in range(600)}
    wanted = {
        "alice/project": {"grants": dict.fromkeys(people, "read")},
        "all-of-us": group(**dict.fromkeys(people, "read")),
    }
    (tmp_path / "file").write_text(json.dumps({**wanted, **people, "ada": user("ada", admin=True)}))
    transfer.import_(node.url, tmp_path / "file", Recorder(), yes=True)
    assert len(node.record("all-of-us")["members"]) == 600
    bodies = [each.body for each in node.asked if each.method == "PATCH"]
    assert len(bodies) > 2
    assert max(map(len, bodies)) < 64 * 1024


VALUES = st.recursive(
    st.booleans() | st.text(max_size=3),
    lambda inner: st.dictionaries(st.sampled_from("abc"), inner, max_size=3),
    max_leaves=8,
)
DOCUMENTS = st.dictionaries(st.sampled_from("abc"), VALUES, max_size=3)


@hypothesis.settings(max_examples=50)
@given(DOCUMENTS, DOCUMENTS)
def test_applying_a_computed_patch_yields_the_target_document(before: Any, after: Any) -> None:
    assert merged(before, difference(before, after)) == after


def test_a_rotation_says_how_to_revoke_the_old_token_at_once(node: AccessNode) -> None:
    bob = Holder("bob")
    output = Recorder()
    tokens.rotate(node.url, bob, "read", output, days=None)
    assert output.said[-1].endswith("gitquorum token revoke read~ --user bob")
    tokens.revoke(node.url, bob, "read~", Recorder())
    assert {"read", "read~"} & set(node.record("bob")["tokens"]) == {"read"}
