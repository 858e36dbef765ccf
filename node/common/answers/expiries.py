"""Tokens and keys that expire soon."""

from typing import Annotated, TypedDict

from node.common.answers.common import Day

WARNING_HEADER = "X-Gitquorum-Token-Warning"
"""Has a line for the user if the request's token expires soon."""


class ExpiringCredential(TypedDict):
    name: str
    kind: Annotated[str, "token or key."]
    ends: Day
    last_admin: Annotated[bool, "Whether no cluster admin has a token that lasts longer."]
    renewal: Annotated[str, "The command that renews it."]


class ExpiringCredentials(TypedDict):
    credentials: list[ExpiringCredential]
