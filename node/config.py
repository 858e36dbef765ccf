"""A node's immutable configuration: every setting with its default, unit and purpose, and readable
validation errors.

Read once, by ``node.__main__``: from a TOML file (``gitquorum serve --config node.toml``),
overridden by environment variables ``GITQUORUM_…``. All other code gets a ``Config`` and never
reads the environment.
"""

import re
from collections.abc import Callable, Iterator
from functools import cached_property
from ipaddress import IPv6Network, ip_network
from pathlib import Path
from typing import Annotated, ClassVar, Literal, Self
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    JsonValue,
    PrivateAttr,
    WithJsonSchema,
    field_validator,
    model_validator,
)
from pydantic_settings import (
    BaseSettings,
    PydanticBaseSettingsSource,
    SettingsConfigDict,
    TomlConfigSettingsSource,
)

from node.common.fault_points import FaultPoint
from node.common.text.files import read_toml
from node.common.text.hosts import canonical_host, is_ipv6, is_loopback_host, url_host
from node.common.text.mail_settings import parse_sender, parse_smtp_url
from node.migrations.settings import without_retired
from node.protocol.model.ids import NodeId
from node.protocol.model.names import check_node_id, check_owner, check_token_name
from node.protocol.model.quorum import VoterSet, quorum
from node.protocol.timing import Timing
from node.records.access.hooks.hooks import split_url
from node.records.access.records import RESERVED

Positive = Annotated[float, Field(gt=0, le=86_400)]

PATHS = (
    *(
        "data_dir",
        "private_key",
        "pre_receive",
        "tls_certificate",
        "tls_key",
        "hook_key",
        "ssh_host_keys",
    ),
    *("amqp_ca", "lfs_credentials_file"),
)
"""Settings whose paths are relative to the folder of the configuration file."""

_SSH_URL = re.compile(
    r"ssh://(?:[\w.-]+@)?(?:[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::([0-9]{1,5}))?/?", re.ASCII
)


def _http_url(value: str) -> str:
    parts = urlsplit(value)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError(f"{value!r} is not an http:// or https:// URL")
    if "@" in parts.netloc or parts.query or parts.fragment:
        raise ValueError(
            "the URL must have no user, query or fragment, because it is shown publicly"
        )
    try:
        parts.netloc.encode("idna")
        if parts.port == 0:
            raise ValueError("the port must not be 0")
        if any(character <= " " or character == "\x7f" for character in value):
            raise ValueError("the URL contains a space or a control character")
    except ValueError as error:
        raise ValueError(f"{value!r} is not a usable address: {error}") from error
    return value.rstrip("/")


LONG_ACCESS_AGE_S = 60.0
"""If ``access_max_age_s`` exceeds this value, the node assumes that its region is meant to keep
working during a partition."""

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


class Member(BaseModel):
    """A configured member of the cluster, this node included."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    id: str = Field(description="Node id, for example node-1.")
    url: str = Field(description="URL at which clients and peers reach its HTTP front end.")
    public_keys: tuple[str, ...] = Field(
        description=(
            "Ed25519 public keys, in base64. "
            "A signature by any of them is accepted as this member's."
        )
    )
    retired_keys: tuple[str, ...] = Field(
        default=(),
        description="Its earlier public keys. They still verify old changes, but not new ones.",
    )

    @field_validator("id")
    @classmethod
    def _id(cls, value: str) -> str:
        return check_node_id(value)

    @field_validator("url")
    @classmethod
    def _url(cls, value: str) -> str:
        return _http_url(value)

    @field_validator("public_keys")
    @classmethod
    def _keys(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        if not value:
            raise ValueError("a member needs at least one public key")
        return value

    @model_validator(mode="after")
    def _retired(self) -> Self:
        if set(self.public_keys) & set(self.retired_keys):
            raise ValueError(
                f"a key of {self.id} is both in public_keys and in retired_keys: "
                "remove it from public_keys"
            )
        return self


class Issuer(BaseModel):
    """An OIDC provider that signs JWTs for company logins or CI jobs."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    name: str = Field(description="Name of the issuer in records and commands.")
    url: str = Field(
        description=(
            "The exact iss claim of its JWTs. "
            "Its keys are fetched from there (OpenID Connect Discovery)."
        )
    )
    audience: str = Field(min_length=1, description="The aud claim of its JWTs for this cluster.")
    client_id: str = Field(
        default="",
        description="The cluster's client ID at the issuer. It enables sign-in in the browser.",
    )
    client_secret: str = Field(
        default="", repr=False, description="The client's secret. A public client has none."
    )
    scopes: str = Field(
        default="openid profile",
        description=(
            "The scopes that a sign-in requests, separated by spaces. "
            "With smtp_url, the default also has email."
        ),
    )
    create_accounts: bool = Field(
        default=False, description="Whether a person's first sign-in creates an account."
    )
    name_claim: str = Field(
        default="preferred_username", description="The claim that names a new account."
    )
    groups_claim: str = Field(
        default="groups", description="The claim that lists a person's groups at the issuer."
    )
    groups: dict[str, dict[str, Literal["read", "write", "admin"]]] = Field(
        default={},
        description=(
            "For each value of groups_claim, the groups that a sign-in fills, and the role in each."
        ),
    )
    graph_url: str = Field(
        default="",
        description="Microsoft Graph's URL, for the groups that Entra ID leaves out of a token.",
    )
    claim_origins: tuple[str, ...] = Field(
        default=(), description="Further origins from which distributed claims are read."
    )

    @property
    def filled_groups(self) -> set[str]:
        return {group for roles in self.groups.values() for group in roles}

    @model_validator(mode="after")
    def _browser(self) -> Self:
        if not self.client_id and (self.client_secret or self.create_accounts or self.groups):
            raise ValueError(
                "an issuer with client_secret, create_accounts or groups also needs client_id"
            )
        if "openid" not in self.scopes.split():
            raise ValueError("scopes must include openid")
        for group in self.filled_groups:
            if check_owner(group) in RESERVED:
                raise ValueError(f"invalid group name: the name {group} is reserved")
        return self

    @field_validator("name")
    @classmethod
    def _name(cls, value: str) -> str:
        return check_token_name(value)

    @field_validator("url")
    @classmethod
    def _url(cls, value: str) -> str:
        _http_url(value)
        if not is_protected(value):
            raise ValueError(
                f"{value} must begin with https://: over HTTP, "
                "an attacker could replace the keys and sign in"
            )
        return value

    @field_validator("graph_url")
    @classmethod
    def _graph(cls, value: str) -> str:
        if not value:
            return value
        value = _http_url(value)
        if not (is_protected(value) and urlsplit(value).path):
            raise ValueError(
                "graph_url must be an https:// URL with a version, "
                "such as https://graph.microsoft.com/v1.0"
            )
        return value

    @field_validator("claim_origins")
    @classmethod
    def _claim_origins(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        parts = [split_url(url) for url in value]
        if any(path != "/" or not is_protected(origin) for origin, path in parts):
            raise ValueError("an origin must have the form https://host or https://host:port")
        return tuple(origin for origin, _ in parts)


class Config(BaseSettings):
    """A node's settings."""

    model_config = SettingsConfigDict(
        frozen=True,
        extra="forbid",
        env_prefix="GITQUORUM_",
        env_nested_delimiter="__",
        hide_input_in_errors=True,  # amqp_url holds a password
    )

    needs_secrets: ClassVar[bool] = True
    _has_taken_over: Callable[[], bool] | None = PrivateAttr(default=None)

    node_id: str = Field(description="Id of this node. It must be one of the members.")
    cluster: str = Field(
        default="gitquorum",
        pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$",
        description="Name of the cluster. It is part of every signature.",
    )
    members: tuple[Member, ...] = Field(
        description=(
            "This node, and the members through which it first finds its cluster. "
            "Add and remove nodes with gitquorum node (docs/run/scaling.md)."
        )
    )
    existing_cluster: bool = Field(
        default=False,
        description=(
            "This node never founds a cluster. With an empty disk, "
            "it waits for the list of nodes from one of members."
        ),
    )
    replicas: int | None = Field(
        default=None,
        ge=1,
        le=64,
        description=(
            "Initial number of copies of each repository. Unset: all nodes. "
            "Change it with gitquorum node replicas."
        ),
    )
    replace_after_s: float = Field(
        default=900.0,
        ge=0,
        description=(
            "After a node has been silent for this long, its copies are re-created elsewhere. 0: "
            "never."
        ),
    )
    data_dir: Path = Field(
        description="Folder for repositories and journal. Only one process may use it."
    )
    private_key: Path = Field(
        description=(
            "File with this node's Ed25519 private key (PEM). Only its owner may have access."
        )
    )
    host: str = Field(
        default="127.0.0.1", description="Address to listen on. :: serves IPv6 and IPv4."
    )
    port: int = Field(default=3001, ge=1, le=65_535, description="Port to listen on.")
    public_url: str | None = Field(
        default=None,
        description=(
            "URL that clients use for this node, if it differs from the one in members (a "
            "container's port, a proxy). Other nodes do not use it."
        ),
    )
    host_names: tuple[str, ...] = Field(
        default=(),
        description=(
            "Other host names that clients use for this node, "
            "besides those in members and public_url."
        ),
    )
    original_urls: tuple[str, ...] = Field(
        default=(),
        description=(
            "Values of public_url, bundle_url and otlp_url that setup --restore took from the "
            "backup. The node does not use them until gitquorum take-over."
        ),
    )
    trusted_proxies: tuple[str, ...] = Field(
        default=(),
        description=(
            "Addresses and networks that may name a client's address "
            "(docs/run/deploy.md#client-addresses)."
        ),
    )
    tls_certificate: Path | None = Field(
        default=None,
        description=(
            "File with this node's TLS certificate chain (PEM). "
            "Clients and peers then use https://. A changed file is reloaded without a restart."
        ),
    )
    tls_key: Path | None = Field(
        default=None,
        description="File with the private key of tls_certificate (PEM, not encrypted).",
    )
    mutual_tls: Literal["off", "permissive", "strict"] = Field(
        default="off",
        description=(
            "Mutual TLS between nodes, pinned to their keys. permissive: this node connects that "
            "way. strict: it also refuses nodes that do not. init --url sets strict."
        ),
    )

    ssh_port: int | None = Field(
        default=None,
        ge=1,
        le=65_535,
        description="Port for git over SSH (docs/use/git.md). Off if unset, or with open access.",
    )
    ssh_host: str | None = Field(
        default=None, description="Address on which ssh_port listens. Unset: host."
    )
    public_ssh: str | None = Field(
        default=None,
        description=(
            "Address that clients use for SSH, as ssh://git@git.example.org:3021. Unset: "
            "the host of public_url, and ssh_port."
        ),
    )
    ssh_host_keys: Path = Field(
        default=Path("ssh.key"),
        description=(
            "File with the cluster's SSH host keys; init makes it. The same on all nodes. "
            "A changed file is read again without a restart."
        ),
    )

    metrics_port: int | None = Field(
        default=None,
        ge=1,
        le=65_535,
        description=(
            "Port for /metrics (docs/reference/metrics.md). It needs no token. Off if unset."
        ),
    )
    metrics_host: str = Field(
        default="127.0.0.1", description="Address on which metrics_port listens."
    )
    metrics_names: bool = Field(
        default=False,
        description=(
            "Adds the sizes of the 20 largest repositories to the metrics. "
            "Anyone who can reach metrics_port then sees their names."
        ),
    )
    otlp_url: str | None = Field(
        default=None,
        description=(
            "Where transactions are sent as spans, by OTLP/HTTP: http://127.0.0.1:4318/v1/traces. "
            "The spans name repositories. Unset or empty: tracing is off."
        ),
    )
    trace_share: float = Field(
        default=0.01,
        ge=0,
        le=1,
        description=(
            "Fraction of ordinary transactions that are traced. Those that are aborted, "
            "unknown or slower than 1 s always are."
        ),
    )
    log_level: Literal["debug", "info", "warning"] = Field(
        default="info",
        description="Minimum log level. debug adds a line for every request and vote.",
    )

    pages: bool = Field(default=True, description="Enables the web UI (docs/use/web-ui.md).")

    plaintext: bool = Field(
        default=False,
        description="Allows connections to other machines without TLS. For a private network only.",
    )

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

    access: Literal["tokens", "open"] = Field(
        default="tokens",
        description=(
            "Who may use this cluster. tokens: accounts, with their tokens. open: "
            "everybody may do everything, for tests on one machine only. The same on all nodes."
        ),
    )
    open_to_network: bool = Field(
        default=False,
        description=(
            "Allows open access although other machines can reach the node. "
            "For clusters made before accounts existed."
        ),
    )
    outpost_after_s: Positive = Field(
        default=10.0,
        description=(
            "How long a repository's home must be unreachable before this node uses the "
            "outpost in its region."
        ),
    )
    access_max_age_s: Positive = Field(
        default=10.0,
        description=(
            "How long a node that is cut off keeps using its cached permissions. Above 60, "
            "also after a restart."
        ),
    )

    issuers: tuple[Issuer, ...] = Field(
        default=(),
        description=(
            "OIDC issuers for single sign-on and CI jobs: name, url, audience, and the settings "
            "for the browser (docs/use/company-login.md). The same on all nodes. "
            "Never reuse a name for another issuer."
        ),
    )

    pre_receive: Path | None = Field(
        default=None,
        description=(
            "A program that may refuse pushes, called like git's pre-receive hook. "
            "The same on all nodes."
        ),
    )

    hook_targets: tuple[str, ...] = Field(
        default=(),
        description=(
            "Where webhooks may send: origins such as https://ci.example.org or "
            "http://10.0.0.5:8080. Every account can then post events to any path there. "
            "The same on all nodes."
        ),
    )
    mirror_targets: tuple[str, ...] = Field(
        default=(),
        description=(
            "Where push mirrors may send: HTTPS origins such as https://github.com, and those at "
            "which they take large files. Every admin of a repository can then copy it there. "
            "The same on all nodes."
        ),
    )
    hook_key: Path = Field(
        default=Path("hook.key"),
        description=(
            "File with the key that derives webhook secrets and encrypts the tokens of mirrors; "
            "init creates it. Needed if hook_targets or mirror_targets is set. "
            "The same on all nodes."
        ),
    )

    smtp_url: str | None = Field(
        default=None,
        repr=False,  # the URL contains the password
        description=(
            "The mail server: smtp://user:password@host:587 (STARTTLS) or "
            "smtps://user:password@host:465 (docs/run/mail.md). Unset: no mail is sent. "
            "The same on all nodes."
        ),
    )
    mail_from: str | None = Field(
        default=None,
        description=(
            "The sender of mail, such as git@example.org or Git <git@example.org>. "
            "The same on all nodes."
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

    body_timeout_s: Positive = Field(
        default=30.0,
        description=(
            "The node disconnects a client that sends nothing of its request body for this long."
        ),
    )
    idle_timeout_s: float = Field(
        # Load balancers keep theirs for 60 s (AWS, nginx), 90 s (Traefik), 240 s (Azure) or 600 s
        # (Google).
        default=620.0,
        ge=15,  # peers keep theirs for 12 s
        le=86_400,
        description="How long an idle connection stays open. Exceed your load balancer's value.",
    )
    pack_bytes_max: int = Field(default=2 * 1024**3, ge=1024, description="Largest pack of a push.")
    json_bytes_max: int = Field(
        default=64 * 1024, ge=1024, description="Largest JSON request body."
    )
    push_commands_bytes_max: int = Field(
        default=4 * 1024**2, ge=4096, description="Largest list of ref updates of a push."
    )
    fetch_request_bytes_max: int = Field(
        default=32 * 1024**2, ge=4096, description="Largest want/have list of a fetch."
    )
    gzip_ratio_max: int = Field(
        default=200, ge=2, description="Largest compression ratio of a request body."
    )
    connections_max: int = Field(
        default=512,
        ge=8,
        description="Maximum concurrent client connections. Further ones get 503.",
    )
    cores: int = Field(
        default=0,
        ge=0,
        le=4096,
        description=(
            "Cores from which the node derives its limits (docs/run/deploy.md#a-larger-machine). "
            "0: those that the process may use."
        ),
    )
    memory_bytes: int = Field(
        default=0,
        ge=0,
        description=(
            "Memory from which the node derives its limits and caches. "
            "0: this node's share of the machine or container."
        ),
    )
    pushes_max: int = Field(
        default=0,
        ge=0,
        description=(
            "Packs received or indexed at once. Others wait, then get 503. "
            "0: one for each core, and at least 8."
        ),
    )
    fetches_max: int = Field(
        default=0,
        ge=0,
        description=(
            "Concurrent git upload-pack processes. Further fetches wait. "
            "0: two for each core, and at least 16."
        ),
    )
    writes_max: int = Field(
        default=128,
        ge=1,
        description="Concurrent pushes, creations and deletions. Further ones wait.",
    )
    repository_writes_max: int = Field(
        default=64, ge=1, description="Like writes_max, for one repository."
    )
    writes_waiting_max: int = Field(
        default=256,
        ge=1,
        description=(
            "Writes that may wait, at most half of them for one repository. Further ones get 503."
        ),
    )
    reads_max: int = Field(
        default=256,
        ge=1,
        description=(
            "Concurrent reads that query other nodes or wait for a version. Further ones wait."
        ),
    )
    repository_reads_max: int = Field(
        default=128, ge=1, description="Like reads_max, for one repository."
    )
    reads_waiting_max: int = Field(
        default=1024,
        ge=1,
        description=(
            "Reads that may wait, at most half of them for one repository. Further ones get 503."
        ),
    )
    client_requests_per_s: int = Field(
        default=1000,
        ge=0,
        description=(
            "Rate limit per account, repository token or address, "
            "with bursts of ten seconds' worth. Excess requests get 429. 0: no limit."
        ),
    )
    turn_wait_s: Positive = Field(
        default=5.0,
        description=(
            "How long a queued read or write waits if the queue stands still and most "
            "voters are silent."
        ),
    )
    git_memory_bytes_max: int = Field(
        default=1536 * 1024**2,
        ge=64 * 1024**2,
        description=(
            "Memory that one git process may allocate, not counting mapped files. A push that "
            "changes a large file needs twice the size of the file, plus the size of the change. "
            "Maintenance may use about 560 bytes more for each object."
        ),
    )
    git_memory_together_bytes_max: int = Field(
        default=0,
        ge=0,
        description=(
            "Total memory for the git processes of pushes and fetches. Above it, "
            "the largest is killed. 0: half of memory_bytes, or of the machine or container."
        ),
    )
    git_cpu_s_max: int = Field(
        default=600,
        ge=1,
        description=(
            "CPU time that one git process may use. "
            "Maintenance gets 10 s more for each MB of packs."
        ),
    )
    inflated_bytes_max: int = Field(
        default=4 * 1024**3,
        ge=1024**2,
        description=(
            "Largest uncompressed object in a pack; in an upload of up to 64 KiB, "
            "largest sum of all objects."
        ),
    )
    free_bytes_min: int = Field(
        default=256 * 1024**2,
        ge=0,
        description="Free disk space below which the node refuses pushes and votes no.",
    )

    scrub_interval_s: Positive = Field(
        default=21_600.0,
        description="Interval between scrubs. Old history is checked in a slower rotation.",
    )
    scrub_bytes_per_s: float = Field(
        default=8 * 1024**2, ge=1024, description="Maximum rate at which a scrub reads packs."
    )
    move_bytes_per_s: float = Field(
        default=64 * 1024**2,
        ge=1024**2,
        description="Rate at which a node receives moved repositories. Halved during writes.",
    )
    move_disk_share_max: float = Field(
        default=0.85,
        gt=0,
        le=1,
        description="Disk usage above which a node accepts no repositories merely for balance.",
    )
    history_days: float = Field(
        default=30.0,
        gt=0,
        le=36_500,
        description="Age at which the journal compresses history. Nothing is deleted.",
    )

    join_packs: int = Field(
        default=128,
        ge=0,
        le=2048,
        description="Number of packs that triggers a repack. 0: this node never repacks.",
    )
    join_bytes: int = Field(
        default=4 * 1024**2,
        ge=1,
        description="Total size of packs up to 64 KiB that triggers a repack.",
    )
    join_quiet_packs: int = Field(
        default=20, ge=1, description="An idle repository with more packs than this is repacked."
    )
    join_quiet_s: Positive = Field(
        default=120.0, description="Time without a change after which a repository is idle."
    )
    bitmap_objects: int = Field(
        default=50_000,
        ge=0,
        description=(
            "Object count at which a repository gets a reachability bitmap, which speeds up "
            "clones. A commit-graph, which speeds up history, needs a twentieth as many. "
            "0: no new ones."
        ),
    )
    bundle_bytes_min: int = Field(
        default=10 * 1024**2,
        ge=0,
        description="Size at which a repository offers a bundle for clones (docs/run/scaling.md).",
    )
    bundles_bytes_max: int = Field(
        default=8 * 1024**3, ge=0, description="Disk space for all bundles of this node. 0: none."
    )
    bundle_url: str | None = Field(
        default=None,
        description=(
            "URL of a cache or CDN that serves the bundles of public repositories. Unset: "
            "the URL of the clone."
        ),
    )
    trash_days: int = Field(
        default=7,
        ge=0,
        le=3650,
        description=(
            "Initial number of days that deleted repositories are kept. "
            "Change it with gitquorum repo trash --days."
        ),
    )
    sweep_days: float = Field(
        default=14.0,
        gt=0,
        le=36_500,
        description="Garbage collection keeps objects that were reachable within this many days.",
    )
    sweep_share: float = Field(
        default=0.25,
        ge=0,
        lt=1,
        description=(
            "Garbage collection starts automatically if it would free this fraction of a "
            "repository, and at least 1 MiB. 0: this node never starts it."
        ),
    )
    replaced_packs_keep_s: Positive = Field(
        default=600.0,
        description=(
            "How long replaced packs stay on disk, for nodes that are behind. "
            "Below 5 s a page may miss an object."
        ),
    )

    lfs_file_bytes_max: int = Field(
        default=4 * 1024**3,
        ge=1,
        description="Maximum size of a Git LFS file (docs/use/large-files.md).",
    )
    lfs_repository_bytes_max: int = Field(
        default=0, ge=0, description="Maximum total size of a repository's LFS files. 0: no limit."
    )
    lfs_store: str | None = Field(
        default=None,
        pattern=r"^s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$",
        description=(
            "A bucket for new large files: s3://bucket/prefix. Unset: the nodes' disks. "
            "The same on all nodes."
        ),
    )
    lfs_endpoint: str | None = Field(
        default=None, description="URL of the bucket's S3 server. Unset: Amazon's, in lfs_region."
    )
    lfs_region: str = Field(
        default="us-east-1", pattern=r"^[a-z0-9-]{1,64}$", description="Region of the bucket."
    )
    lfs_access_key: str = Field(default="", description="Access key for the bucket.")
    lfs_secret_key: str = Field(default="", repr=False, description="Secret key for the bucket.")
    lfs_session_token: str = Field(
        default="",
        pattern=r"^[!-~]*$",
        repr=False,
        description="Session token, if these keys are temporary.",
    )
    lfs_credentials_file: Path | None = Field(
        default=None,
        description=(
            "A file with the bucket's credentials, instead of these three. Changes need no restart."
        ),
    )
    lfs_credentials_profile: str = Field(
        default="default", description="The profile to use in that file."
    )

    drills: bool = Field(
        default=False,
        description=(
            "For staging only: lets the cluster's admins cut the node off from its peers, "
            "for up to a minute, with gitquorum drill."
        ),
    )
    drill_token: str | None = Field(
        default=None,
        min_length=16,
        repr=False,
        description=(
            "Like drills, but the caller must also send this secret (gitquorum drill --token)."
        ),
    )
    anti_entropy_interval_s: Positive = Field(
        default=30.0,
        description=(
            "Interval between full comparisons with one peer, if the two nodes' hash trees differ."
        ),
    )

    fault_points: tuple[FaultPoint, ...] = Field(
        default=(),
        description="For tests: where this process crashes. See node/common/fault_points.py.",
    )

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Arguments take precedence over the environment, which takes precedence over the TOML file
        given to ``from_file``."""
        path = settings_cls.model_config.get("toml_file")
        # Pydantic's reader accepts only plain UTF-8.
        source = TomlConfigSettingsSource(settings_cls, toml_file=None)
        source.init_kwargs = read_toml(path) if isinstance(path, Path) else {}
        return (init_settings, env_settings, source)

    @classmethod
    def from_file(cls, path: Path) -> Config:
        """Read ``path``; the environment overrides it. Relative paths in it are relative to its
        folder.

        Raises:
            ValueError: (pydantic's ``ValidationError``) with a sentence for every setting that is
                wrong.
            OSError: if it cannot be read.
        """

        class _FromFile(cls):  # type: ignore[valid-type, misc]
            model_config = SettingsConfigDict(toml_file=path)

        if not path.is_file():
            raise FileNotFoundError(f"{path} does not exist; make one with: gitquorum init")
        config = _FromFile()
        folder = path.resolve().parent
        paths = {
            name: folder / path for name in PATHS if (path := getattr(config, name)) is not None
        }
        return cls(**{**config.model_dump(exclude_unset=True), **paths})

    @field_validator("public_url", "lfs_endpoint", "bundle_url")
    @classmethod
    def _public(cls, value: str | None) -> str | None:
        return value and _http_url(value)

    @field_validator("host", "ssh_host", "metrics_host")
    @classmethod
    def _listening(cls, value: str | None) -> str | None:
        return value and canonical_host(value)

    @field_validator("host_names")
    @classmethod
    def _host_names(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for name in value:
            if not re.fullmatch(r"([\w-]{1,63}\.)*[\w-]{1,63}", name) and not is_ipv6(name):
                raise ValueError(f"{name!r} is not a host name like git.example.org")
        return tuple(map(canonical_host, value))

    @field_validator("trusted_proxies")
    @classmethod
    def _proxies(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for entry in value:
            try:
                network = ip_network(entry)
            except ValueError:
                raise ValueError(
                    f"{entry!r} is not an address like 10.0.0.5, or a network like 10.0.0.0/24"
                ) from None
            if network.prefixlen == 0:
                raise ValueError(
                    f"{entry} would let every client claim any address: list only the proxies"
                )
            if isinstance(network, IPv6Network) and network.network_address.ipv4_mapped:
                raise ValueError(f"write {entry} as an IPv4 address or network")
        return value

    @field_validator("public_ssh")
    @classmethod
    def _ssh(cls, value: str | None) -> str | None:
        found = _SSH_URL.fullmatch(value or "")
        if value and not (found and 0 < int(found[1] or 22) < 65_536):
            raise ValueError(
                f"{value!r} is not an address like ssh://git@git.example.org or "
                "ssh://git@git.example.org:3021"
            )
        return value.rstrip("/") if value else None

    @field_validator("otlp_url")
    @classmethod
    def _receiver(cls, value: str | None) -> str | None:
        if not value:
            return None
        value = _http_url(value)
        if not urlsplit(value).path:
            raise ValueError(f"the URL must include its path, for example {value}/v1/traces")
        return value

    @field_validator("hook_targets", "mirror_targets")
    @classmethod
    def _origins(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        parts = [split_url(url) for url in value]
        if any(path != "/" for _, path in parts):
            raise ValueError(
                "a target must not have a path: write https://host or https://host:port"
            )
        return tuple(sorted({target for target, _ in parts}))

    @field_validator("mirror_targets")
    @classmethod
    def _encrypted_origins(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for origin in map(urlsplit, value):
            if origin.scheme != "https" and not is_loopback_host(origin.hostname):
                raise ValueError("a mirror sends a token and code, so its target must use https")
        return value

    @field_validator("smtp_url")
    @classmethod
    def _mail_server(cls, value: str | None) -> str | None:
        if value:
            parse_smtp_url(value)
        return value or None

    @field_validator("mail_from")
    @classmethod
    def _mail_sender(cls, value: str | None) -> str | None:
        if value:
            parse_sender(value)
        return value or None

    @property
    def uses_hook_key(self) -> bool:
        return bool(self.hook_targets or self.mirror_targets)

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

    @model_validator(mode="before")
    @classmethod
    def _current(cls, settings: dict[str, object]) -> dict[str, object]:
        return without_retired(settings)

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        ids = [member.id for member in self.members]
        if self.node_id not in ids:
            raise ValueError(
                f"node_id {self.node_id!r} is not one of the members ({', '.join(ids) or 'none'})"
            )
        if len(set(ids)) != len(ids):
            raise ValueError("two members share an id")
        names = {issuer.name for issuer in self.issuers}
        urls = {issuer.url for issuer in self.issuers}
        if min(len(names), len(urls)) < len(self.issuers):
            raise ValueError("two issuers share a name or a URL")
        quorum(len(ids), self.quorum)
        if self.transport == "amqp" and not self.amqp_url and self.needs_secrets:
            raise ValueError("transport is amqp, but amqp_url is not set")
        if self.smtp_url and not self.mail_from and self.needs_secrets:
            raise ValueError("smtp_url needs mail_from, such as git@example.org")
        if (self.tls_certificate is None) != (self.tls_key is None):
            raise ValueError(
                "tls_certificate and tls_key must be set together: set both or neither"
            )
        if self.mutual_tls != "off" and not (
            self.tls_key and all(each.url.startswith("https:") for each in self.members)
        ):
            raise ValueError(
                "mutual_tls needs tls_certificate and https:// URLs; "
                'if a proxy or mesh terminates TLS, set it to "off"'
            )
        elsewhere = list(self._reached_from_elsewhere())
        if self.access == "open" and elsewhere and not self.open_to_network:
            raise ValueError(
                f'access = "open" disables all access checks, but {elsewhere[0][0]} is not a local '
                'address: set access = "tokens", or accept the risk with open_to_network = true'
            )
        unprotected = [
            what
            for what, tls in (*elsewhere, *self._brokers_elsewhere(), *self._receiver_elsewhere())
            if not tls
        ]
        if unprotected and not self.plaintext:
            raise TlsMissing(
                f"{unprotected[0]} sends traffic over the network without TLS: use "
                "tls_certificate, https:// and amqps://, "
                "or set plaintext = true if the network is private"
            )
        has_keys = self.lfs_credentials_file or (self.lfs_access_key and self.lfs_secret_key)
        if self.lfs_store and not has_keys and self.needs_secrets:
            raise ValueError(
                "lfs_store needs lfs_access_key and lfs_secret_key, or lfs_credentials_file"
            )
        if self.lfs_credentials_file and (
            self.lfs_access_key or self.lfs_secret_key or self.lfs_session_token
        ):
            raise ValueError(
                "lfs_credentials_file replaces lfs_access_key, "
                "lfs_secret_key and lfs_session_token: remove them"
            )
        if self.lfs_store and self.lfs_file_bytes_max > 5 * 1024**3:
            raise ValueError("a bucket accepts at most 5 GiB per upload: lower lfs_file_bytes_max")
        if self.metrics_port == self.port:
            raise ValueError("metrics_port and port are the same: metrics need a port of their own")
        if self.ssh_port is not None and self.ssh_port in (self.port, self.metrics_port):
            raise ValueError(
                "ssh_port is the same as port or metrics_port: SSH needs a port of its own"
            )
        if self.suspect_after_s <= self.heartbeat_s:
            raise ValueError("suspect_after_s must be longer than heartbeat_s")
        return self

    def _reached_from_elsewhere(self) -> Iterator[tuple[str, bool]]:
        """Yields the node addresses that are not on loopback, and whether each uses TLS."""
        if not is_loopback_host(self.host):
            yield f"host = {self.host}", self.tls_certificate is not None
        for member in self.members:
            parts = urlsplit(member.url)
            if not is_loopback_host(parts.hostname):
                yield member.url, parts.scheme == "https"

    def _brokers_elsewhere(self) -> Iterator[tuple[str, bool]]:
        for url in (self.amqp_url or "").split(",") if self.transport == "amqp" else ():
            parts = urlsplit(url.strip())
            if not is_loopback_host(parts.hostname):
                yield f"the broker on {parts.hostname}", parts.scheme == "amqps"

    def _receiver_elsewhere(self) -> Iterator[tuple[str, bool]]:
        for name, url in (("otlp_url", self.otlp_url), ("lfs_endpoint", self.lfs_endpoint)):
            if not url:
                continue
            parts = urlsplit(url)
            if not is_loopback_host(parts.hostname):
                yield f"{name} = {url}", parts.scheme == "https"

    @property
    def is_local(self) -> bool:
        """Whether all addresses of the cluster are on loopback, including the one for clients."""
        return not any(self._reached_from_elsewhere()) and is_loopback_host(
            urlsplit(self.client_url).hostname
        )

    @property
    def me(self) -> NodeId:
        return NodeId(self.node_id)

    @property
    def voters(self) -> VoterSet:
        return VoterSet.of(NodeId(member.id) for member in self.members)

    @property
    def write_quorum(self) -> int:
        return self.voters.quorum(self.quorum)

    @property
    def signed_cluster(self) -> str:
        """The cluster name used in envelopes.
        Open access changes the name, so open and secured nodes reject each other."""
        return self.cluster if self.access == "tokens" else f"{self.cluster}+open"

    @property
    def urls(self) -> dict[NodeId, str]:
        return {NodeId(member.id): member.url for member in self.members}

    @cached_property
    def hosts(self) -> frozenset[str]:
        """The host names by which clients may address this node, in addition to IP addresses."""
        urls = (
            *self.urls.values(),
            self.public_url or self.client_url,
            *(f"http://{url_host(name)}" for name in ("localhost", *self.host_names)),
        )
        names = {urlsplit(url).hostname or "" for url in urls}
        return frozenset(names | {name.encode("idna").decode() for name in names})

    @property
    def client_url(self) -> str:
        """This node's HTTP URL, as advertised to clients."""
        if self.public_url and self.withholds(self.public_url):
            # Pages and cookies keep their path.
            return self.urls[self.me] + urlsplit(self.public_url).path
        return self.public_url or self.urls[self.me]

    def withholds(self, url: str | None) -> bool:
        """Whether a setting's URL may still belong to the cluster that was backed up."""
        if url not in self.original_urls:
            return False
        return not (self._has_taken_over and self._has_taken_over())

    def follow_takeover(self, has_taken_over: Callable[[], bool]) -> None:
        """Lets ``original_urls`` take effect on a running node, without a restart."""
        self._has_taken_over = has_taken_over

    @property
    def ssh_url(self) -> str:
        """This node's SSH URL, as advertised to clients. Empty if SSH is off."""
        if self.ssh_port is None or self.access == "open":
            return ""
        host = url_host(urlsplit(self.client_url).hostname or "", self.ssh_port)
        return self.public_ssh or f"ssh://git@{host}".removesuffix(":22")

    @property
    def timing(self) -> Timing:
        """Returns the protocol timeouts.
        A high ``prepare_timeout_s`` implies slow links, so ``recall_s`` grows too (C11)."""
        default = Timing()
        recall_s = default.recall_s * max(1.0, self.prepare_timeout_s / default.prepare_s)
        return Timing(
            prepare_s=self.prepare_timeout_s,
            abort_s=self.abort_timeout_s,
            outage_s=self.outage_wait_s,
            recall_s=recall_s,
        )


class StoredConfig(Config):
    """A node's settings as a command reads them.
    Secrets may be missing, because they can be in the environment of the node alone."""

    needs_secrets = False


def is_protected(url: str) -> bool:
    """Whether responses from this URL are safe from tampering in transit."""
    parts = urlsplit(url)
    return parts.scheme == "https" or (parts.scheme == "http" and is_loopback_host(parts.hostname))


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


class TlsMissing(ValueError):
    """The settings would send traffic over the network without TLS."""


def plain(error: Exception) -> str:
    """Condenses a multi-line pydantic error into its messages."""
    sentences = getattr(error, "errors", None)
    if not callable(sentences):
        return str(error)
    return "; ".join(_sentence(each["loc"], each["type"], each["msg"]) for each in sentences())


def _sentence(place: tuple[object, ...], kind: str, message: str) -> str:
    field = ".".join(str(part) for part in place)
    if kind == "extra_forbidden":
        return f"{field}: this release has no such setting, so correct or remove it"
    said = message.removeprefix("Value error, ")
    return f"{field}: {said}" if field else said
