"""``/-/mail/test``: tries this node's settings for mail."""

import msgspec
from fastapi import Request, Response

from api.authorization import by
from api.rest.answers import TaggedRoute, answer
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, documented
from api.rest.router import RestRouter
from node.common.answers.mail import MailTested
from node.config import Config
from node.service.facade import Service


class _TestBody(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    to: str


TEST_BODY = {
    "title": "TestMail",
    "type": "object",
    "additionalProperties": False,
    "required": ["to"],
    "properties": {"to": {"type": "string", "description": "One address."}},
    "example": {"to": "ada@example.org"},
}


class MailRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["hooks"], route_class=TaggedRoute)
        tested = documented({200: MailTested}, ("bad-record", *BODY_PROBLEMS, *READ_PROBLEMS))
        self.router.add("POST", "/-/mail/test", self.test, "testMail", tested, body=TEST_BODY)

    async def test(self, request: Request) -> Response:
        """Send a test mail from this node, and wait up to 30 s for the mail server."""
        wish = await read_json(request, _TestBody, self._config)
        reception = await self._service.hooks.test_mail(by(request), wish.to)
        detail = reception.summary
        if reception.reply:
            detail += f' (it said: "{reception.reply}")'
        tested = MailTested(to=wish.to, node_id=self._config.me, ok=reception.ok, detail=detail)
        return answer(tested)
