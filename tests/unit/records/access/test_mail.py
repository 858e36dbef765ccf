"""Which address an account has, who may change it, and what is shown of it."""

import pytest

from node.cli.client.patches import difference
from node.records.access import mail_edits
from node.records.access.addresses import is_address
from node.records.access.edit import edited, needs_cluster_admin, storable
from node.records.access.mail import account_with, address_for
from node.records.access.records import MUTED_MAX, RecordRefused, User, as_json, for_logs
from node.records.access.state import AccessState
from node.records.catalog import owner_edits

ADDRESS = "Bob@example.org"
OTHER = "rob@example.org"
KEY = "0123456789abcdef"
ASKED = mail_edits.asking(User(), OTHER, "secret", 1000)
FROM_CORP = {"email": ADDRESS, "email_issuer": "corp", "links": {"corp": "00u1"}}


def after(state, patch):
    return state.updated(storable(edited(state, patch), str))


def with_bob(**fields):
    return after(AccessState(), {"bob": {"kind": "user", **fields}})


@pytest.mark.parametrize("text", ["a@b", "o'neil+git@mail.example.org", "a@xn--bcher-kva.example"])
def test_plain_addresses_are_valid(text):
    assert is_address(text)


@pytest.mark.parametrize(
    "text",
    [
        "bob",
        "Bob <bob@example.org>",
        "bob@example.org, eve@example.org",
        "bob@example.org\n",
        "bob@example.org\r\nBcc: eve@example.org",
        "=?utf-8?q?eve=40example.com=2C?=@example.org",
        "eve%example.com@example.org",
        '"bob"@example.org',
        "-bob@example.org",
        "bob@[127.0.0.1]",
        "bob..b@example.org",
        "bob@ex\u0430mple.org",
        "b" * 250 + "@example.org",
    ],
)
def test_no_record_holds_what_could_mean_another_address(text):
    with pytest.raises(RecordRefused, match="address is not valid"):
        with_bob(email=text)


@pytest.mark.parametrize("change", [{"disabled": True}, {"mail_off": True}, {"email": None}, None])
def test_mail_stops(change):
    state = with_bob(email=ADDRESS)
    assert address_for(state, "bob") == ADDRESS
    assert address_for(after(state, {"bob": change}), "bob") is None


def test_the_address_follows_a_rename():
    state = with_bob(email=ADDRESS)
    state = state.updated(owner_edits.renamed(state, "bob", "rob"))
    assert address_for(state, "bob") == address_for(state, "rob") == ADDRESS
    assert account_with(state, ADDRESS.upper()) == "rob"


def test_a_shared_address_gets_the_mail_of_both_accounts_and_names_neither():
    state = after(with_bob(email=ADDRESS), {"bot": {"kind": "user", "email": ADDRESS.lower()}})
    assert [address_for(state, each) for each in ("bob", "bot")] == [ADDRESS, ADDRESS.lower()]
    assert account_with(state, ADDRESS) is None
    assert account_with(after(state, {"bot": {"disabled": True}}), ADDRESS) == "bob"


def test_an_unconfirmed_address_counts_for_nothing_and_is_not_exported():
    state = with_bob(**ASKED)
    assert address_for(state, "bob") is None
    assert account_with(state, OTHER) is None
    assert as_json(state.user("bob"), hashes=True) == {"kind": "user"}
    assert for_logs(state.user("bob"), hashes=True) == {"kind": "user", "unconfirmed_email": OTHER}


@pytest.mark.parametrize(
    ("patch", "is_reserved"),
    [
        ({"email": OTHER}, True),
        ({"email_issuer": "corp"}, True),
        ({"confirmation": {"email": "eve@example.org"}}, True),
        ({"confirmation": {"ends_s": 10**10}}, True),
        ({"confirmations_s": None}, True),
        ({"confirmation": None}, False),
        ({"email": None}, False),
        ({"mail_off": True, "muted": [KEY]}, False),
    ],
)
def test_an_account_cannot_vouch_for_an_address_or_reset_its_limit(patch, is_reserved):
    state = with_bob(email=ADDRESS, **ASKED)
    assert needs_cluster_admin(state, edited(state, {"bob": patch})) is is_reserved


def test_setting_an_address_ends_the_link_and_the_issuers_say():
    user = after(with_bob(**FROM_CORP, **ASKED), {"bob": {"email": "b@example.org"}}).user("bob")
    assert mail_edits.confirmation_by(user, "secret") is None
    assert mail_edits.from_issuer(user, "corp", ADDRESS) == {}


def test_a_sign_in_on_the_way_to_a_link_leaves_it_valid():
    state = with_bob(**ASKED)
    state = after(state, {"bob": mail_edits.from_issuer(state.user("bob"), "corp", ADDRESS)})
    assert mail_edits.confirmation_by(state.user("bob"), "secret").email == OTHER


@pytest.mark.parametrize("links", [None, {"corp": "another person"}])
def test_an_issuers_address_goes_with_its_login(links):
    assert after(with_bob(**FROM_CORP), {"bob": {"links": links}}).user("bob").email == ""


def test_an_import_keeps_the_issuer_of_a_changed_address():
    state = with_bob(**FROM_CORP)
    wanted = {"kind": "user", **FROM_CORP, "email": OTHER}
    state = after(state, {"bob": difference(as_json(state.user("bob"), hashes=True), wanted)})
    assert as_json(state.user("bob"), hashes=True) == wanted


def test_links_are_limited_for_a_day_whatever_a_wrong_clock_has_stored():
    day_s = mail_edits.CONFIRMATION_S
    user = User(confirmations_s=(5 * day_s,) * mail_edits.CONFIRMATIONS_MAX)
    with pytest.raises(mail_edits.TooManyConfirmations):
        mail_edits.asking(user, ADDRESS, "secret", 6 * day_s - 1)
    for now_s in (6 * day_s, day_s):
        assert mail_edits.asking(user, ADDRESS, "secret", now_s)["confirmations_s"] == [now_s]


def test_one_more_muted_pull_request_unmutes_the_oldest():
    keys = [f"{number:016x}" for number in range(MUTED_MAX)]
    state = with_bob(muted=keys)
    state = after(state, {"bob": mail_edits.muting(state.user("bob"), KEY, mutes=True)})
    assert state.user("bob").muted == (*keys[1:], KEY)
