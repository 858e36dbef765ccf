"""Sends a pack that the node has built as a push, and explains a refusal."""

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

from api.problems import problem
from node.common.ports.errors import PackRefused, PreReceiveFailed
from node.protocol.consensus.outcome import Outcome
from node.service.write.hook_output import HookOutput

CHUNK_BYTES = 256 * 1024


def explained(rejected: Outcome, output: HookOutput) -> str:
    ref, reason = first_rejection(rejected)
    return f"{ref}: {reason}. {output.line}".strip()


def first_rejection(outcome: Outcome) -> tuple[str, str]:
    return outcome.rejections[0] if outcome.rejections else ("Refused", outcome.reason)


@contextmanager
def as_problems() -> Iterator[None]:
    try:
        yield
    except PackRefused as error:
        raise problem("push-refused", f"Git refuses these objects: {error}.") from error
    except PreReceiveFailed as error:
        raise problem("not-ready", f"Nothing was written: {error}.") from error


async def chunks(pack: bytes) -> AsyncIterator[bytes]:
    for at in range(0, len(pack), CHUNK_BYTES):
        yield pack[at : at + CHUNK_BYTES]
