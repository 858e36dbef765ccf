"""The body of a forwarded request, as its voter receives it.

The forwarding node withholds the body until the voter asks for it, and until then may try another
voter instead. So the body's arrival proves that no other voter will act on the request (D7).
"""

import asyncio
from contextlib import suppress

from starlette.requests import ClientDisconnect
from starlette.types import Message, Receive

from api.forwarding.upstream import LOST_S

END: Message = {"type": "http.request", "body": b"", "more_body": False}


class ForwardedBody:
    def __init__(self, receive: Receive, *, withheld: bool) -> None:
        self.answered = False
        """Whether the response has begun. A body that was not asked for then never comes."""
        self._receive = receive
        self._asked = not withheld
        self._begun = not withheld
        self._unread: list[Message] = []
        self._asking = asyncio.Lock()

    async def receive(self) -> Message:
        if self._unread:
            return self._unread.pop()
        never_comes = self.answered and not self._asked
        self._asked = True
        if never_comes:
            return END
        message = await self._receive()
        self._begun |= message["type"] == "http.request"
        return message

    def close(self) -> None:
        """Lets go of the connection. A timer that the request has started may keep this object."""
        self._receive = _disconnected
        self._unread.clear()

    async def require(self) -> None:
        """Asks for the body if the handler has not.
        Raises ``ClientDisconnect`` unless it begins."""
        with suppress(TimeoutError):
            async with self._asking, asyncio.timeout(LOST_S):
                if not self._asked:
                    self._unread.append(await self.receive())
        if not self._begun:
            raise ClientDisconnect


async def _disconnected() -> Message:
    return {"type": "http.disconnect"}
