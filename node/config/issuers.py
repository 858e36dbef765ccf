"""The settings of an OpenID Connect provider."""

from typing import Literal, Self
from urllib.parse import urlsplit

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    field_validator,
    model_validator,
)

from node.config.urls import http_url, is_protected
from node.protocol.model.names import check_owner, check_token_name
from node.records.access.hooks.hooks import split_url
from node.records.access.records import RESERVED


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
        http_url(value)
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
        value = http_url(value)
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
