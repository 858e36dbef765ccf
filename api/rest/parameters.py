"""Strictly parses the path, query and headers of REST requests: names, cursors, limits, consistency
and idempotency keys.

Unknown or repeated query parameters are refused: a client that misspells ``limit`` should get an
error.
"""

import re
from base64 import urlsafe_b64encode
from binascii import URLSAFE_BASE64_ALPHABET, a2b_base64
from collections.abc import Sequence
from typing import Annotated, Any

from fastapi import Depends, Header, Path, Query, Request

from api.authorization import named
from api.freshness import (
    CONSISTENCY_HEADER,
    MIN_VERSION_HEADER,
    VERSION_MAX,
    Freshness,
    freshness_of,
)
from api.problems import Problem, problem
from node.config.replication import CONSISTENCY_SCHEMAS
from node.protocol.model.names import (
    FULL_NAME_LENGTH_MAX,
    OWNER_LENGTH_MAX,
    REPOSITORY_LENGTH_MAX,
    RepositoryName,
)

NAME_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"
REPO_PATTERN = r"^[A-Za-z0-9._][A-Za-z0-9._-]{0,99}$"
NAME_NOT = {"pattern": r"\.\.|\.([gG][iI][tT]|[lL][oO][cC][kK])?$"}
REPO_ID_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}/[A-Za-z0-9._][A-Za-z0-9._-]{0,99}$"
REPO_ID_NOT = {"pattern": r"\.\.|\.([gG][iI][tT]|[lL][oO][cC][kK])?(/|$)"}
REPO_ID_SCHEMA = {"pattern": REPO_ID_PATTERN, "not": REPO_ID_NOT, "maxLength": FULL_NAME_LENGTH_MAX}
TXN_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$"
KEY_PATTERN = r"^[!-~]{1,128}$"
CURSOR_LENGTH_MAX = 2048
PAGE_MAX = 1000
HISTORY_PAGE_MAX = 256


def _name_schema(what: str, pattern: str, length_max: int) -> dict[str, Any]:
    return {
        "description": what,
        "json_schema_extra": {"pattern": pattern, "not": NAME_NOT, "maxLength": length_max},
    }


async def repository_name(
    request: Request,
    owner: Annotated[
        str,
        Path(
            examples=["alice"],
            **_name_schema("Owner of the repository.", NAME_PATTERN, OWNER_LENGTH_MAX),
        ),
    ],
    repo: Annotated[
        str,
        Path(
            examples=["project"],
            **_name_schema(
                "Name of the repository, in any case.", REPO_PATTERN, REPOSITORY_LENGTH_MAX
            ),
        ),
    ],
) -> RepositoryName:
    """Returns the repository named by the two path parameters. ``NameRefused`` becomes 422."""
    return named(request)


Name = Annotated[RepositoryName, Depends(repository_name)]

ConsistencyHeader = Annotated[
    str | None,
    Header(
        alias=CONSISTENCY_HEADER,
        description="How fresh the read must be. The default is the node's setting.",
        json_schema_extra={"anyOf": [*CONSISTENCY_SCHEMAS, {"type": "null"}]},
    ),
]

MinVersionHeader = Annotated[
    str | None,
    Header(
        alias=MIN_VERSION_HEADER,
        description="The oldest version to serve, usually the newest that the client has seen.",
        json_schema_extra={"pattern": "^[0-9]{1,16}$", "example": "42"},
    ),
]


async def freshness(
    request: Request, consistency: ConsistencyHeader = None, min_version: MinVersionHeader = None
) -> Freshness:
    """Parses the headers of a read, and raises ``Problem`` (400) if they are invalid. Both headers
    are taken from the request itself, so that repeated headers can be detected. The function's
    header parameters exist only for the OpenAPI document."""
    given = request.headers.getlist
    return freshness_of(
        given(CONSISTENCY_HEADER), given(MIN_VERSION_HEADER), request.app.state.config
    )


Fresh = Annotated[Freshness, Depends(freshness)]

ReuseName = Annotated[
    bool,
    Query(
        description=(
            "Agree to take a name that old clones of another repository still use, "
            "or an owner's name that already has repositories."
        )
    ),
]
Cursor = Annotated[
    str | None,
    Query(
        max_length=CURSOR_LENGTH_MAX,
        description="From ``next`` or the Link header of the page before.",
    ),
]
Owner = Annotated[
    str | None,
    Query(pattern=NAME_PATTERN, description="Only the repositories of this owner, in any case."),
]
Limit = Annotated[int, Query(ge=1, le=PAGE_MAX, description="The maximum number of items.")]
HistoryLimit = Annotated[
    int, Query(ge=1, le=HISTORY_PAGE_MAX, description="The maximum number of items.")
]
Since = Annotated[int, Query(ge=0, le=VERSION_MAX, description="Show changes after this version.")]

KeyHeader = Annotated[
    str | None,
    Header(
        alias="Idempotency-Key",
        description=(
            "1 to 128 visible ASCII characters. "
            "A repeated request with the same key gets the original answer."
        ),
        json_schema_extra={"pattern": KEY_PATTERN},
    ),
]


def key_of(request: Request) -> str | None:
    """Returns the request's ``Idempotency-Key``.
    Raises ``Problem`` (422) if it is malformed or repeated."""
    given = request.headers.getlist("idempotency-key")
    if not given:
        return None
    if len(given) > 1 or not re.fullmatch(KEY_PATTERN.strip("^$"), given[0]):
        raise problem(
            "invalid-request",
            "Idempotency-Key must be given once, as 1 to 128 visible ASCII characters.",
        )
    return given[0]


def check_query(request: Request, names: Sequence[str]) -> None:
    """Refuses repeated query parameters, and any parameter that is not in ``names``."""
    seen: set[str] = set()
    for name, _ in request.query_params.multi_items():
        if name not in names:
            known = ", ".join(names) or "none"
            raise problem(
                "invalid-request",
                f"The query has an unknown parameter. Allowed parameters: {known}.",
            )
        if name in seen:
            raise problem("invalid-request", f"The query parameter {name} was given twice.")
        seen.add(name)


def write_cursor(text: str) -> str:
    return urlsafe_b64encode(text.encode(), padded=False).decode()


def read_cursor(cursor: str | None) -> str:
    """Decodes a cursor from ``write_cursor``; no cursor gives an empty string.
    Raises ``Problem`` (422) if it is invalid."""
    if cursor is None:
        return ""
    try:
        text = a2b_base64(cursor, alphabet=URLSAFE_BASE64_ALPHABET, padded=False).decode()
    except ValueError:  # includes binascii.Error and UnicodeError
        text = ""
    if not text or write_cursor(text) != cursor:
        raise invalid_cursor()
    return text


def invalid_cursor() -> Problem:
    return problem(
        "invalid-request", "The cursor is not valid. Use a cursor from an earlier response."
    )
