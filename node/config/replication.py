"""The settings of the quorum, the transport between nodes, and the timeouts of reads and writes."""

import re
from pathlib import Path
from typing import Annotated, Literal
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
    Field,
    JsonValue,
    WithJsonSchema,
    field_validator,
)

from node.config.section import Positive, Section

_BOUNDED = r"bounded=[0-9]{1,6}(\.[0-9]{1,3})?"
CONSISTENCY_SCHEMAS: list[JsonValue] = [
    {"type": "string", "enum": ["linearizable", "local"]},
    {"type": "string", "pattern": f"^{_BOUNDED}$"},
]
CONSISTENCIES = "linearizable or local, or bounded=SECONDS, such as bounded=10"


def check_consistency(text: str) -> str:
    if not re.fullmatch(f"linearizable|local|{_BOUNDED}", text):
        raise ValueError(f"must be {CONSISTENCIES}")
    return text


class ReplicationSettings(Section, title="Replication"):
    quorum: str = Field(
        default="majority",
        description=(
            "Yes votes that a write needs: majority, all, or a number that is at least a majority."
        ),
    )
    transport: Literal["direct", "amqp"] = Field(
        default="direct",
        description="How nodes exchange the protocol's messages: direct (HTTP) or amqp (RabbitMQ).",
    )
    amqp_url: str | None = Field(
        default=None,
        repr=False,  # the URL contains the password
        description=(
            "Broker URL of this node: amqp://user:password@host:port/vhost. For a RabbitMQ "
            "cluster, the URLs of its brokers, separated by commas; the node tries them in turn. "
            "Write a comma in a password as %2C."
        ),
    )
    amqp_ca: Path | None = Field(
        default=None,
        description=(
            "File with the CA, or the self-signed certificate, of an amqps:// broker. Unset: "
            "the system's CAs."
        ),
    )
    queue_type: Literal["classic", "quorum"] = Field(
        default="classic",
        description="Type of the broker's queues: classic, or quorum for a RabbitMQ cluster.",
    )
    inspect_length: int = Field(
        default=1000,
        ge=0,
        le=100_000,
        description=(
            "Number of recent messages that the queue gitquorum.inspect keeps. 0 turns it off."
        ),
    )
    outpost_after_s: Positive = Field(
        default=10.0,
        description=(
            "How long a repository's home must be unreachable before this node uses the "
            "outpost in its region."
        ),
    )
    consistency: Annotated[
        str, AfterValidator(check_consistency), WithJsonSchema({"anyOf": CONSISTENCY_SCHEMAS})
    ] = Field(
        default="linearizable",
        description=(
            "Consistency of reads that do not ask for one: linearizable, bounded=SECONDS or local."
        ),
    )
    prepare_timeout_s: Positive = Field(
        default=2.0,
        description=(
            "How long a write's quorum may be silent. "
            "Writes of more than 2,500 refs get proportionally more."
        ),
    )
    abort_timeout_s: Positive = Field(
        default=0.6,
        description=(
            "Extra time for the abort. After it, or after outage_wait_s if that is later, "
            "the client is told that the outcome is unknown."
        ),
    )
    read_timeout_s: Positive = Field(
        default=5.0,
        description=(
            "How long a linearizable read waits without progress. With progress, "
            "it waits up to 60 s."
        ),
    )
    outage_wait_s: float = Field(
        default=15.0,
        ge=0,
        le=60,
        description=(
            "Requests wait for a missing majority until it has been missing for this long. "
            "0: they are refused at once."
        ),
    )
    heartbeat_s: Positive = Field(
        default=0.5, description="Interval between heartbeats; ten times longer in an idle cluster."
    )
    suspect_after_s: Positive = Field(
        default=1.5, description="Silence after which the node no longer waits for a peer."
    )
    stage_stall_timeout_s: Positive = Field(
        default=10.0,
        description=(
            "The node gives up the transfer of a pack from a peer after this long without progress."
        ),
    )
    anti_entropy_interval_s: Positive = Field(
        default=30.0,
        description=(
            "Interval between full comparisons with one peer, if the two nodes' hash trees differ."
        ),
    )

    @field_validator("quorum", mode="before")
    @classmethod
    def _number(cls, value: object) -> object:
        """Accepts ``quorum = 2`` as well as ``quorum = "2"``."""
        return str(value) if isinstance(value, int) and not isinstance(value, bool) else value

    @field_validator("amqp_url")
    @classmethod
    def _amqp_urls(cls, value: str | None) -> str | None:
        """Checks that all URLs are valid and share one user, password and vhost.
        Errors never include a password."""
        urls = [url.strip() for url in value.split(",")] if value else []
        identities = [_broker_identity(url, number) for number, url in enumerate(urls, start=1)]
        if len(set(identities)) > 1:
            raise ValueError(
                "all URLs in amqp_url need the same user, password and vhost, "
                "as they belong to one RabbitMQ cluster"
            )
        return value


def _broker_identity(url: str, number: int) -> tuple[str | None, str | None, str]:
    """Returns a broker URL's user, password and vhost.
    Errors identify the URL by ``number``, to avoid revealing the URL."""
    parts = urlsplit(url)
    try:
        port = parts.port or 5672
    except ValueError:
        port = 0
    if parts.scheme not in ("amqp", "amqps") or not parts.hostname or not port:
        raise ValueError(
            f"URL {number} in amqp_url is not amqp://user:password@host:port/vhost, nor amqps://…"
        )
    return parts.username, parts.password, parts.path
