"""Tests token secrets, expiry and replacement."""

from datetime import UTC, date, datetime, timedelta

from node.records.access.credentials.tokens import RANDOM_BYTES, Token, added, new_secret, sha256_of
from node.records.access.edit import merged

NOW = datetime(2027, 6, 1, tzinfo=UTC)
OLD = sha256_of("old")
NEW = sha256_of("new")


def test_a_secret_is_one_word_with_a_recognizable_prefix() -> None:
    assert new_secret(b"\xff" * RANDOM_BYTES) == "gqt_" + "_" * 32
    assert new_secret(bytes(RANDOM_BYTES)) == "gqt_" + "A" * 32


def test_any_text_can_be_hashed_as_a_secret() -> None:
    assert len(sha256_of("\udcff é")) == 64


def test_a_token_is_invalid_after_its_expiry_date() -> None:
    assert not Token(OLD, ends=NOW.date()).ended(NOW)
    assert Token(OLD, ends=NOW.date()).ended(NOW + timedelta(days=1))
    assert not Token(OLD).ended(datetime.max.replace(tzinfo=UTC))


def test_a_replaced_token_works_until_the_end_of_the_next_day() -> None:
    patch = added("laptop", Token(NEW), Token(OLD, "all", date(2028, 1, 1)), NOW)
    assert patch["laptop~"] == {
        "sha256": OLD,
        "may": "all",
        "ends": date(2027, 6, 2),
        "by": "",
        "expires_at": None,
        "refs": (),
    }


def test_replacing_a_token_never_extends_its_lifetime() -> None:
    patch = added("laptop", Token(NEW), Token(OLD, ends=NOW.date()), NOW)
    assert patch["laptop~"] == {
        "sha256": OLD,
        "may": "write",
        "ends": NOW.date(),
        "by": "",
        "expires_at": None,
        "refs": (),
    }


def test_a_new_token_inherits_nothing_from_an_old_token_of_the_same_name() -> None:
    kept = {"ci": {"sha256": OLD, "may": "all", "ends": "2020-01-01", "by": "eve"}}
    assert merged(kept, added("ci", Token(NEW), None, NOW)) == {
        "ci": {"sha256": NEW, "may": "write", "by": "", "refs": ()}
    }
