"""Reads what a push with git asks of a proposal: its ref, and Gitea's push options.
Functions raise ``EditRefused``."""

import binascii
import re
from base64 import b64decode
from collections.abc import Container, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import NamedTuple

from node.common.ports.errors import EditRefused
from node.protocol.model.names import NameRefused, check_ref_format
from node.protocol.model.proposal_refs import FOR_PREFIX, PULL_REF_PREFIX
from node.records.pulls.records import BODY_LENGTH_MAX, TITLE_LENGTH_MAX, branch_ref

TOPIC_LENGTH_MAX = 200

_PULL_REF = re.compile(rf"{PULL_REF_PREFIX}([1-9][0-9]{{0,9}})/head")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_MISREAD = re.compile(r"-|(?:refs|heads|tags|remotes|origin|upstream)/|HEAD\Z", re.IGNORECASE)
"""Matches the beginning of a topic that git would take for an option, or for another ref."""
_ENCODED = "{base64}"
_BOOLEANS = {"": True, "1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


class ToTopic(NamedTuple):
    """The pusher's own open proposal with this base and topic, or else a new one."""

    base: str
    topic: str

    @property
    def ref(self) -> str:
        return f"{FOR_PREFIX}{self.base}/{self.topic}"


class ToNumber(NamedTuple):
    number: int

    @property
    def ref(self) -> str:
        return f"{PULL_REF_PREFIX}{self.number}/head"


type Destination = ToTopic | ToNumber


class Options(NamedTuple):
    topic: str = ""
    title: str | None = None
    description: str | None = None
    force: bool = False

    @classmethod
    def parse(cls, options: Sequence[bytes]) -> Options:
        """Other options are left to ``pre_receive``."""
        pairs = (each.decode(errors="replace").rstrip("\n").partition("=") for each in options)
        given = {name: value for name, _, value in pairs}
        force = _BOOLEANS.get(given.get("force-push", "false").lower())
        if force is None:
            raise EditRefused("the option force-push must be true or false")
        title = _decoded(given.get("title", ""))
        description = _decoded(given.get("description", ""))
        return cls(given.get("topic", ""), title or None, description or None, force)


def destination_of(ref: str, topic: str, refs: Container[str]) -> Destination:
    """``topic`` counts if the ref has none. Both parts may have slashes. At most one split names a
    branch, because no branch is also a folder of branches."""
    if found := _PULL_REF.fullmatch(ref):
        return ToNumber(int(found[1]))
    if not ref.startswith(FOR_PREFIX):
        raise EditRefused(f"to update proposal N, push to {PULL_REF_PREFIX}N/head")
    _check_format(ref)

    path = ref.removeprefix(FOR_PREFIX)
    beginnings = accumulate(path.split("/"), "{}/{}".format)
    base = next((each for each in beginnings if branch_ref(each) in refs), None)
    if base is None:
        raise EditRefused(f"{path} does not begin with a branch: push to {FOR_PREFIX}BRANCH/TOPIC")
    topic = path.removeprefix(base).removeprefix("/") or topic
    if not topic:
        raise EditRefused(f"name a topic: push to {FOR_PREFIX}{base}/TOPIC")
    return ToTopic(base, topic)


def check_topic(destination: ToTopic) -> None:
    """``gh pr checkout`` fetches a proposal into the local ref that its topic names."""
    if found := _MISREAD.match(destination.topic):
        raise EditRefused(f"choose another topic: git would misread the {found[0]!r} in this one")
    if len(destination.topic) > TOPIC_LENGTH_MAX:
        raise EditRefused(f"a topic can have {TOPIC_LENGTH_MAX} characters")
    _check_format(destination.ref)


def title_and_body(message: str) -> tuple[str, str]:
    """Splits a commit's message, and fits both parts into a record."""
    subject, _, body = message.strip().partition("\n")
    title = _CONTROLS.sub(" ", subject).strip()
    if len(title) > TITLE_LENGTH_MAX:
        title = f"{title[: TITLE_LENGTH_MAX - 1]}…"
    return title, body.strip()[:BODY_LENGTH_MAX]


def _check_format(ref: str) -> None:
    try:
        check_ref_format(ref)
    except NameRefused as error:
        raise EditRefused(f"choose another topic: {error}") from error


def _decoded(value: str) -> str:
    """Git sends no line breaks in an option, so clients encode a text that has some."""
    if value.startswith(_ENCODED):
        with suppress(binascii.Error, ValueError):
            return b64decode(value.removeprefix(_ENCODED), validate=True).decode(errors="replace")
    return value
