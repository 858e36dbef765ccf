"""Saved records never give more than they did, nor more than the later ones do."""

import pytest

from node.cli.backup.restore.narrowing import LaterRights, narrowed, with_lockouts

WEB = "acme/web"
SHA = {"sha256": "a" * 64}
JOB = {"issuer": "ci", "sub": "web"}
HOOK = {"kind": "hook", "url": "https://ci.example.org/a", "repos": [WEB], "by": "bob", "since": 1}
BOB = {"bob": {"kind": "user"}}


def result_of(name, saved, later):
    rights = LaterRights(BOB | {name: later}, {WEB: WEB}, {})
    return narrowed(BOB | {name: saved}, rights).get(name, {})


@pytest.mark.parametrize(
    ("saved", "later", "kept"),
    [
        ({"may": "all"}, {"may": "read"}, {"may": "read"}),
        ({"may": "read"}, {"may": "all"}, {"may": "read"}),
        ({}, {"may": "propose"}, {"may": "propose"}),
        ({"refs": ["refs/heads/a"]}, {"may": "propose"}, {"may": "read"}),
        ({"may": "all"}, {"refs": ["refs/heads/a"]}, {"refs": ["refs/heads/a"]}),
        ({"refs": ["refs/heads/a"]}, {"may": "read"}, {"may": "read"}),
        ({"refs": ["refs/heads/a"]}, {"refs": ["refs/heads/b"]}, None),
        ({}, {"ends": "2030-01-02"}, {"ends": "2030-01-02"}),
        ({"ends": "2030-01-01"}, {"ends": "2031-01-01"}, {"ends": "2030-01-01"}),
        ({}, {"sha256": "b" * 64}, None),
    ],
)
def test_a_token_is_known_by_its_hash_and_has_the_limits_of_both(saved, later, kept):
    found = result_of(WEB, {"tokens": {"ci": SHA | saved}}, {"tokens": {"ci~": SHA | later}})
    assert found == ({} if kept is None else {"tokens": {"ci": SHA | kept}})


@pytest.mark.parametrize(
    ("saved", "later", "kept"),
    [
        ({"public": True}, {"internal": True}, {"internal": True}),
        ({"internal": True}, {"public": True}, {"internal": True}),
        ({"internal": True}, {}, {}),
        ({"proposals": "accounts"}, {}, {}),
        ({}, {"proposals": "off"}, {"proposals": "off"}),
        ({"about": "old", "quota_bytes": 0}, {"public": True}, {"about": "old", "quota_bytes": 0}),
        ({"keys": {"a": {"key": "one"}}}, {"keys": {"a": {"key": "two"}}}, {}),
        (
            {"jobs": {"a": JOB}},
            {"jobs": {"a": JOB | {"claims": {"ref": "main"}}}},
            {"jobs": {"a": JOB | {"claims": {"ref": "main"}}}},
        ),
        (
            {"protect": {"HEAD": {"force": ["admin", "bob"]}}},
            {"protect": {"HEAD": {"push": ["bob", "newcomer"]}}},
            {"protect": {"HEAD": {"force": ["admin"], "push": ["bob"]}}},
        ),
        ({"protect": {"HEAD": {"push": ["bob"]}}}, {}, {"protect": {"HEAD": {"push": ["bob"]}}}),
    ],
)
def test_a_repository_keeps_only_the_access_that_both_give(saved, later, kept):
    assert result_of(WEB, saved, later) == kept


def test_the_interim_rules_of_an_interrupted_restore_close_nothing():
    saved = {"protect": {"HEAD": {"statuses": ["ci"]}, "refs/tags/*": {"push": ["admin", "bob"]}}}
    later = {
        "protect": {"HEAD": {"push": ["admin"]}, "refs/tags/*": {"push": ["bob"]}},
        "unfinished": {"kind": "restore", "source": "a" * 64},
    }
    kept = {"HEAD": {"statuses": ["ci"]}, "refs/tags/*": {"push": ["bob"]}}
    assert result_of(WEB, saved, later) == {"protect": kept}


def test_a_replaced_login_stays_unlinked():
    saved = {"kind": "user", "links": {"okta": "old", "entra": "same"}}
    later = {"kind": "user", "links": {"okta": "new", "entra": "same"}}
    assert result_of("carol", saved, later)["links"] == {"entra": "same"}


@pytest.mark.parametrize(
    ("later", "kept"),
    [
        ({"url": "https://ci.example.org/b"}, None),
        ({"repos": ["acme/other"]}, None),
        ({"repos": ["acme/*"]}, {}),
        ({"since": 2, "secret": "new"}, {"since": 2, "secret": "new"}),
        ({"active": False}, {"active": False}),
        ({"refs": ["refs/heads/main"]}, {"refs": ["refs/heads/main"]}),
        ({"unused_events": ["pull_request"]}, {}),
        ({"unused_events": ["pull_request"], "pushes": False}, None),
    ],
)
def test_a_hook_sends_only_what_both_send_and_with_the_later_secret(later, kept):
    assert result_of("hook:ci", HOOK, HOOK | later) == ({} if kept is None else HOOK | kept)


def test_after_a_rollback_only_lockouts_count():
    saved = {name: {"kind": "user", "admin": True} for name in ("bob", "carol")}
    later = {
        "bob": {"kind": "removed", "renamed_to": "rob"},
        "rob": {"kind": "user", "disabled": True},
        "carol": {"kind": "user"},
    }
    assert with_lockouts(saved, later) == saved | {"bob": saved["bob"] | {"disabled": True}}


@pytest.mark.parametrize(
    ("later", "kept"),
    [
        ({"email": "a@example.org"}, {"email": "a@example.org"}),
        (
            {"email": "a@example.org", "mail_off": True},
            {"email": "a@example.org", "mail_off": True},
        ),
        ({"email": "b@example.org"}, {}),
        ({"kind": "removed"}, {"disabled": True}),
    ],
)
def test_no_mail_goes_to_a_former_address_or_to_somebody_who_has_turned_it_off(later, kept):
    user = {"kind": "user"}
    assert result_of("bob", user | {"email": "a@example.org"}, user | later) == user | kept
