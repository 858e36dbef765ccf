"""The record of since when mail is on follows the nodes' settings, and keeps the past unsent."""

import time
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

from node.common.ports.mail import ACCEPTED, MailReception
from tests.longruns.accidents import machine
from tests.stateful.limits import SETTINGS
from tests.stateful.rules import pulls, refs, rule
from tests.stateful.scenario import require

MAIL_SETTINGS = {"smtp_url": "smtp://localhost", "mail_from": "git@example.org"}
SETTLE_S = 10.0


class _MailServer:
    """It keeps the IDs of the mails to one address."""

    def __init__(self, address):
        self._address = address
        self.ids = set()

    async def send(self, message, recipient):
        if recipient == self._address:
            self.ids.add(message["Message-ID"])
        return MailReception(ACCEPTED, "accepted")

    async def close(self):
        pass


@rule(1)
def turn_mail_on_and_off(s):
    """Of the requests for a review, only those made while mail is on cause a mail."""
    name, repository = refs.with_commits(s)
    s.focus = name
    if not any(pull.state == "open" for pull in repository.pulls.values()):
        pulls.open_pull(s)
    (number,) = (number for number, pull in repository.pulls.items() if pull.state == "open")
    reviewer = f"mailed-{next(s.numbers)}"
    address = f"{reviewer}@example.org"
    server = _MailServer(address)

    def ask_for_a_review():
        path = f"/api/v3/repos/{name}/pulls/{number}/requested_reviewers"
        for method in ("POST", "DELETE"):
            s.write(name, method, path, {"reviewers": [reviewer]}, size_bytes=pulls.RECORD_BYTES)
            repository.allow(pulls.RECORD_BYTES)
            time.sleep(SETTLE_S)

    s.must("PATCH", "/access", {reviewer: {"kind": "user", "admin": True, "email": address}})
    try:
        for periods in (1, 2):
            ask_for_a_review()
            with _mail_on(s, server):
                ask_for_a_review()
                count = len(server.ids)
                require(count == periods, f"{reviewer} has {count} mails, and not {periods}")
    finally:
        s.must("PATCH", "/access", {reviewer: None})


@contextmanager
def _mail_on(s, server):
    edges = partial(machine.HookEdges, mail=server)
    try:
        with patch.dict(SETTINGS, MAIL_SETTINGS), patch.object(machine, "HookEdges", edges):
            _restart(s)
            yield
    finally:
        _restart(s)


def _restart(s):
    with s.cluster.shut_down():
        pass
    time.sleep(SETTLE_S)
