"""The settings of mail, its format, its progress, and the check of ``doctor``."""

import email
import email.policy
from email.headerregistry import Address

import pytest

from node.common.text.mail_settings import SmtpUrl, parse_sender, parse_smtp_url
from node.config import plain
from node.protocol.messages import HookCursor, MirrorProgress
from node.records.access.records import SYSTEM
from node.records.access.state import AccessState
from node.records.pulls.attention import Notice, Reason
from node.records.pulls.notes import Note
from node.records.pulls.records import Comment, Pull
from node.service.checks.mail import mail_flows
from node.service.delivery.mail import progress
from node.service.delivery.mail.content import QUOTE_LENGTH_MAX, Place, composed
from node.service.delivery.mail.message import Mail, written
from node.service.delivery.mail.news import News, WaitingMail
from tests.support.fakes.mail import text_of
from tests.support.in_process.runtime import A, InProcessCluster

SENDER = Address("Git", "git", "example.org")
OID = "1" * 40
PULL = Pull(7, "bob", "Add it", "topic", "main", OID, OID, 1, 1)
PLACE = Place("bob@example.org", "acme/web", "https://git.test/acme/web/pull/7", "https://u.test")


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("smtp://mail.test", SmtpUrl("mail.test", 587, "starttls")),
        ("smtps://a:b@mail.test", SmtpUrl("mail.test", 465, "implicit", "a", "b")),
        (
            "smtp://a@x.org:b/+#?@%25@m.test:25",
            SmtpUrl("m.test", 25, "starttls", "a@x.org", "b/+#?@%"),
        ),
        ("smtp://10.0.0.5?tls=off", SmtpUrl("10.0.0.5", 25, "off")),
        ("smtp://localhost", SmtpUrl("localhost", 25, "off")),
        ("smtp://a:b@[::1]:2525", SmtpUrl("::1", 2525, "starttls", "a", "b")),
    ],
)
def test_tls_is_required_unless_nothing_leaves_the_machine_or_the_operator_says_so(url, expected):
    assert parse_smtp_url(url) == expected


@pytest.mark.parametrize(
    "url",
    [
        "smtp://ada:hunter2@mail.test?tls=off",
        "smtps://ada:hunter2@mail.test?tls=off",
        "smtp://ada:hunter2@mail.test:0",
        "smtp://ada:hunter2",
        "smtp://hunter2@mail.test",
        "https://ada:hunter2@mail.test",
        "smtp://ada:hunter2@mail.test/path",
    ],
)
def test_a_refused_url_is_not_repeated_in_the_error(url):
    with pytest.raises(ValueError, match="smtp_url") as refused:
        InProcessCluster((A,), smtp_url=url, mail_from="git@example.org").config(A)
    assert "hunter2" not in f"{refused.value} {plain(refused.value)}"


def test_the_password_is_in_no_representation_of_the_settings():
    url = "smtps://ada:hunter2@mail.test"
    config = InProcessCluster((A,), smtp_url=url, mail_from="git@example.org").config(A)
    assert "hunter2" not in f"{config!r} {parse_smtp_url(url)!r} {parse_smtp_url(url).shown}"


@pytest.mark.parametrize("text", ["git", "a@b.org, c@d.org", "Git <git@x.org", "G\n <g@x.org>"])
def test_the_sender_is_one_address(text):
    with pytest.raises(ValueError, match="is not an address"):
        parse_sender(text)


def received(mail):
    sent = written(mail, SENDER).as_bytes()
    assert sent.isascii()
    assert max(map(len, sent.splitlines())) < 998
    return email.message_from_bytes(sent, policy=email.policy.default)


@pytest.mark.parametrize(
    "text",
    [
        "a\r\nBcc: eve@example.org",
        "a\u2028Bcc: eve@example.org",
        "=?utf-8?q?a=0D=0ABcc:_eve@example.org?=",
        '" <eve@example.org>, "',
        "Größe \u202e\x1b[2J " + "日本語" * 100,
    ],
)
def test_users_text_stays_text_in_headers(text):
    plainly = received(Mail(to="a@example.org", subject="s", text="t", key="k", at_ms=1))
    mail = received(Mail(to="a@example.org", subject=text, text=text, key="k", by=text, at_ms=1))
    assert mail.keys() == plainly.keys()
    assert [each.addr_spec for each in mail["From"].addresses] == ["git@example.org"]
    assert mail["Subject"].isprintable()


def test_a_long_unsubscribe_link_is_neither_folded_nor_encoded():
    url = f"https://git.example.org/-/unsubscribe?token={'a_b-' * 80}"
    mail = Mail(to="a@example.org", subject="s", text="t", key="k", at_ms=1, unsubscribe_url=url)
    lines = written(mail, SENDER).as_bytes().decode().splitlines()
    assert f"List-Unsubscribe: <{url}>" in lines
    assert "List-Unsubscribe-Post: List-Unsubscribe=One-Click" in lines


def waiting(account="bob", version=5):
    note = Note(7, (), "open", "topic", "main", OID, OID)
    notice = Notice(account, Reason.COMMENTED, "rita", 7_000_001)
    return WaitingMail(account, notice, News("write", 7, 1, "rita", note), version)


def test_a_comment_is_quoted_in_both_parts_and_never_rendered():
    body = "<img src=x>\rhttps://evil.test\x1b[2J\n-- \n" + "x" * QUOTE_LENGTH_MAX
    mail = received(composed(waiting(), PULL, [Comment(7_000_001, "rita", body, 1, 1)], PLACE))
    sentence, quote, link, _ = text_of(mail).split("\n\n")
    assert sentence == "rita commented on acme/web#7."
    assert quote.splitlines()[:3] == ["> <img src=x>", "> https://evil.test[2J", "> --"]
    assert quote.endswith("x […]")
    assert link == f"{PLACE.url}#issuecomment-7000001"
    assert "&lt;img src=x&gt;" in text_of(mail, "html")


def test_the_cluster_is_not_named_as_the_person_who_asks_a_code_owner():
    asked = waiting()._replace(notice=Notice("dave", Reason.REQUESTED, SYSTEM))
    mail = composed(asked, PULL, [], PLACE)
    assert mail.text.startswith("acme/web#7 by bob needs a review from you.")
    assert not mail.by


def test_a_deleted_comment_is_not_sent():
    assert composed(waiting(), PULL, [], PLACE) is None


def test_the_progress_leaves_only_the_waiting_queues_to_another_node():
    cursor = HookCursor("mail@1", "acme/web", 2, 2, MirrorProgress(9, 0, {"bob #7": 4}))
    cases = [("bob", 4), ("bob", 5), ("ada", 9), ("ada", 10)]
    done = [progress.is_done(AccessState(), cursor, waiting(*each)) for each in cases]
    assert done == [True, False, True, False]
    assert progress.done_up_to(cursor) == 4


class Node(str):
    __slots__ = ()
    id = property(str)


def checked(*healths):
    statuses = {Node(f"node-{n}"): {"health": each} for n, each in enumerate(healths, 1)}
    return [(each.state, each.detail) for each in mail_flows(statuses)]


def test_doctor_finds_stuck_mail_and_nodes_that_disagree():
    on = {"mail_settings": "smtp://m:587 as g@x"}
    off = {"mail_settings": ""}
    assert checked(off, off, None) == []
    assert checked(on, on) == [("ok", "no mail is late; the server is smtp://m:587 as g@x")]
    assert checked(on, off) == [
        ("problem", "the settings differ: node-1: smtp://m:587 as g@x; node-2: no mail")
    ]
    stuck = {**on, "mail_problem": "refused"}
    assert checked(on, {**stuck, "mail_waited_s": 5})[0][0] == "note"
    assert checked(on, {**stuck, "mail_waited_s": 900})[0][0] == "problem"


def test_a_rename_between_two_attempts_keeps_the_message_id():
    texts = [Comment(7_000_001, "rita", "Why?", 1, 1)]
    first, repeated, other = (
        received(composed(mail, PULL, texts, place))["Message-ID"]
        for mail, place in (
            (waiting(), PLACE),
            (waiting()._replace(account="robert"), PLACE),
            (waiting()._replace(account="carol"), PLACE._replace(address="carol@example.org")),
        )
    )
    assert first == repeated != other


def test_without_pages_a_mail_has_no_links():
    texts = [Comment(7_000_001, "rita", "Why?", 1, 1)]
    mail = received(composed(waiting(), PULL, texts, PLACE._replace(url="", unsubscribe_url="")))
    assert "List-Unsubscribe" not in mail
    assert "issuecomment" not in mail.get_content()
    assert "ask an admin" in mail.get_content()
