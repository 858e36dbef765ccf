"""The settings that say who may use a cluster, and whom it may contact."""

from pathlib import Path
from typing import Literal
from urllib.parse import urlsplit

from pydantic import (
    Field,
    field_validator,
)

from node.common.text.hosts import is_loopback_host
from node.common.text.mail_settings import parse_sender, parse_smtp_url
from node.config.issuers import Issuer
from node.config.section import Positive, Section
from node.records.access.hooks.hooks import split_url

LONG_ACCESS_AGE_S = 60.0
"""If ``access_max_age_s`` exceeds this value, the node assumes that its region is meant to keep
working during a partition."""


class AccessSettings(Section, title="Access and hooks"):
    access: Literal["tokens", "open"] = Field(
        default="tokens",
        description=(
            "Who may use this cluster. tokens: accounts, with their tokens. open: "
            "everybody may do everything, for tests on one machine only. The same on all nodes."
        ),
    )
    open_to_network: bool = Field(
        default=False,
        description="Allows open access although other machines can reach the node.",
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
