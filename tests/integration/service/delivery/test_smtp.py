"""The SMTP client, against a real server with TLS and a login."""

import asyncio
import ssl
from email.headerregistry import Address

import pytest
from aiosmtpd.smtp import AuthResult

from node.common.ports.mail import ACCEPTED, POSTPONED, REJECTED, UNAVAILABLE
from node.common.text.mail_settings import SmtpUrl, parse_smtp_url
from node.service.delivery.mail import smtp
from node.service.delivery.mail.message import Mail, written
from node.service.delivery.mail.smtp import SmtpServer
from tests.support.fakes.mail import SENDER, MailSink
from tests.support.values.certificates import certify

pytestmark = pytest.mark.filterwarnings("ignore:Session.login_data is deprecated")

ADA = "ada@example.org"
MESSAGE = written(
    Mail(to=ADA, subject="s", text=".\n.\n", key="k", at_ms=1), Address(addr_spec=SENDER)
)


@pytest.fixture
def context(tmp_path, monkeypatch):
    """The context of a server whose certificate this process trusts."""
    certificate, key = certify(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(certificate, key)
    return made


class Logins(list):
    def __call__(self, server, session, envelope, mechanism, login):
        self.append(login.password)
        return AuthResult(success=login.password == b"hunter2", handled=False)


async def sent(url, count=1):
    url = parse_smtp_url(url) if isinstance(url, str) else url
    server = SmtpServer(url, SENDER)
    try:
        return [await server.send(MESSAGE, ADA) for _ in range(count)][-1]
    finally:
        await server.close()


@pytest.mark.parametrize(("scheme", "option"), [("smtp", "tls_context"), ("smtps", "ssl_context")])
async def test_a_burst_needs_one_login_over_tls(context, scheme, option):
    logins = Logins()
    options = {option: context, "auth_require_tls": scheme == "smtp"}
    with MailSink(authenticator=logins, **options) as sink:
        reception = await sent(f"{scheme}://ada:hunter2@localhost:{sink.port}", 3)
    assert reception.status == ACCEPTED
    assert [each.get_content() for each in sink.mails] == [".\r\n.\r\n"] * 3
    assert logins == [b"hunter2"]


@pytest.mark.parametrize(("scheme", "option"), [("smtp", "tls_context"), ("smtps", "ssl_context")])
async def test_an_untrusted_server_gets_no_password(context, monkeypatch, scheme, option):
    monkeypatch.delenv("SSL_CERT_FILE")
    logins = Logins()
    with MailSink(authenticator=logins, auth_require_tls=False, **{option: context}) as sink:
        reception = await sent(f"{scheme}://ada:hunter2@localhost:{sink.port}")
    assert reception.status == UNAVAILABLE
    assert "is not trusted" in reception.summary
    assert not logins


async def test_a_server_without_starttls_gets_neither_a_password_nor_a_mail():
    logins = Logins()
    with MailSink(authenticator=logins, auth_require_tls=False) as sink:
        with_login = await sent(f"smtp://ada:hunter2@localhost:{sink.port}")
        without = await sent(SmtpUrl("localhost", sink.port, "starttls"))
    assert "STARTTLS" in with_login.summary
    assert without.status == UNAVAILABLE
    assert not logins
    assert not sink.mails


async def test_a_wrong_password_is_named_but_not_shown(context):
    with MailSink(authenticator=Logins(), tls_context=context) as sink:
        reception = await sent(f"smtp://ada:secret@localhost:{sink.port}")
    assert reception.status == UNAVAILABLE
    assert "refused the login with 535 5.7.8" in reception.summary
    assert "secret" not in repr(reception)


async def test_a_refused_password_is_tried_once_until_its_pause_ends(context):
    logins = Logins()
    with MailSink(authenticator=logins, tls_context=context) as sink:
        server = SmtpServer(parse_smtp_url(f"smtp://ada:old@localhost:{sink.port}"), SENDER)
        burst = await asyncio.gather(*(server.send(MESSAGE, ADA) for _ in range(8)))
        assert logins == [b"old"]
        assert all("logins pause for 2 min" in each.summary for each in burst)

        server.end_pause()
        assert "logins pause for 4 min" in (await server.send(MESSAGE, ADA)).summary
        assert logins == [b"old"] * 2
        await server.close()


async def test_the_confirmation_of_a_mail_is_awaited_longer_than_a_greeting(monkeypatch):
    assert smtp.GREETING_S >= 300
    assert smtp.REPLY_S >= 600
    with MailSink() as sink:
        server = SmtpServer(parse_smtp_url(sink.url), SENDER)
        await server.send(MESSAGE, ADA)
        (client,) = server._idle
        client.timeout = 0.01
        sink.confirms_after_s = 0.1
        assert (await server.send(MESSAGE, ADA)).status == ACCEPTED

        monkeypatch.setattr(smtp, "REPLY_S", 0.01)
        assert (await server.send(MESSAGE, ADA)).status == UNAVAILABLE
        await server.close()


async def test_a_login_that_cannot_be_encoded_drops_no_mail(context):
    with MailSink(authenticator=Logins(), tls_context=context) as sink:
        reception = await sent(SmtpUrl("localhost", sink.port, "starttls", "ada", "hunter\udce4"))
    assert reception.status == UNAVAILABLE
    assert reception.summary.endswith("check smtp_url")


async def test_only_a_mailbox_that_does_not_exist_is_final():
    expected = {
        f"550 5.1.1 <{ADA}>: no such user": REJECTED,
        "556 5.1.10 The domain has a null MX": REJECTED,
        "450 4.1.1 Not verified yet": POSTPONED,
        "550 5.1.0 Sender address rejected": POSTPONED,
        "550 5.1.2 Domain not found": POSTPONED,
        "550 5.2.1 The user is receiving too much": POSTPONED,
        "552 5.2.2 Over quota": POSTPONED,
        "550 relay not permitted": POSTPONED,
        "553 Sender is not owned by the login": POSTPONED,
        "452 4.2.2 The mailbox is full": POSTPONED,
        "450 4.2.0 Greylisted": POSTPONED,
        "554 5.7.1 Relay access denied": POSTPONED,
        "550 5.4.5 Daily quota exceeded": POSTPONED,
        "421 4.3.2 Shutting down": UNAVAILABLE,
    }
    found = {}
    with MailSink() as sink:
        for reply in expected:
            sink.refusals[ADA] = reply
            found[reply] = await sent(sink.url)
    assert {reply: each.status for reply, each in found.items()} == expected
    assert not any(ADA in each.summary for each in found.values())
    assert "the connection to the mail server" in (await sent(sink.url)).summary
