"""The part of ``private_pages`` about mail.

The account ``viewer`` gets its address once it has lost its rights. It is then still the author and
a reviewer of private pull requests, and a writer in their threads, and it is mentioned there.
"""

from collections.abc import Iterator, Sequence

from tests.longruns.private_pulls import Call, must
from tests.support.cluster.visitor import Browser
from tests.support.fakes.mail import MailSink, text_of
from tests.support.waiting import wait


def give_addresses(admin: Browser) -> None:
    """The account ``witness`` may read everything."""
    witness = {"kind": "user", "admin": True, "email": "witness@example.org"}
    records = {"viewer": {"email": "viewer@example.org"}, "witness": witness}
    must(admin, Call("PATCH", "/access", records))


def mails_to_viewer(
    sink: MailSink, admin: Browser, private: Sequence[str], own: str
) -> Iterator[str]:
    """Mentions both accounts everywhere, and waits for the last of these mails, so that a leak has
    had time to arrive. Yields each of the viewer's mails with its headers, decoded."""
    for name in (*private, own):
        for number in (1, 2):
            path = f"/api/v3/repos/{name}/issues/{number}/comments"
            must(admin, Call("POST", path, {"body": "@viewer and @witness"}))
    expected = 2 * (len(private) + 1)
    wait(lambda: len(sink.to("witness")) >= expected, 120, "the witness has all its mails")
    wait(lambda: sink.to("viewer"), 120, "the viewer is told of its own repository")
    for mail in sink.to("viewer"):
        yield f"{mail.items()} {text_of(mail)} {text_of(mail, 'html')}"
