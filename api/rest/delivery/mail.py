"""``/-/mail/test``: tries this node's settings for mail."""

from typing import Annotated

import msgspec
from fastapi import Request, Response

from api.authorization import CLUSTER_ADMIN, by
from api.rest.answers import answer
from api.rest.bodies import read_json
from api.rest.openapi import READ_PROBLEMS, described, documented
from api.rest.router import ServiceRoutes, route
from node.common.answers.mail import MailTested


class TestMail(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    to: Annotated[str, described("One address.")]


class MailRoutes(ServiceRoutes):
    tag = "hooks"

    @route("POST", "/-/mail/test", CLUSTER_ADMIN)
    @documented(
        "testMail",
        {200: MailTested},
        ("bad-record", *READ_PROBLEMS),
        body=TestMail,
        example={"to": "ada@example.org"},
    )
    async def test(self, request: Request) -> Response:
        """Send a test mail from this node, and wait up to 30 s for the mail server."""
        wish = await read_json(request, TestMail, self._config)
        reception = await self._service.hooks.test_mail(by(request), wish.to)
        detail = reception.summary
        if reception.reply:
            detail += f' (it said: "{reception.reply}")'
        tested = MailTested(to=wish.to, node_id=self._config.me, ok=reception.ok, detail=detail)
        return answer(tested)
