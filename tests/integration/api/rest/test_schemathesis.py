"""Uses schemathesis to check that the API conforms to its OpenAPI document, for valid and invalid
requests.

Runs in process against a fake node with one repository. Examples are limited in number, and seeded
to reproduce failures.
"""

import asyncio
from pathlib import Path
from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, settings
from hypothesis.internal.conjecture import providers
from schemathesis.checks import CHECKS, load_all_checks
from schemathesis.pytest.lazy import get_all_tests
from schemathesis.specs.openapi.checks import (
    allow_header_conformance,
    content_type_conformance,
    negative_data_rejection,
    response_headers_conformance,
    response_schema_conformance,
    status_code_conformance,
    unsupported_method,
)

from api.app import create_app
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from tests.support.fakes.service import FakeService, make_config

load_all_checks()
SERVER_ERRORS = CHECKS.get_one("not_a_server_error")


def no_server_error_but_a_version_not_reached(ctx: Any, response: Any, case: Any) -> bool | None:
    """Fails on server errors, but allows a 503 with Retry-After when the node has not reached the
    requested version."""
    asked = any(name.lower() == "x-gitquorum-min-version" for name in case.headers or {})
    if (
        asked
        and response.status_code == 503
        and response.json()["type"] == "/problems/version-not-reached"
    ):
        assert int(response.headers["retry-after"][0]) > 0
        return None
    return SERVER_ERRORS(ctx, response, case)


EXPECTED = [
    no_server_error_but_a_version_not_reached,
    status_code_conformance,
    content_type_conformance,
    response_headers_conformance,
    response_schema_conformance,
    negative_data_rejection,
    unsupported_method,
    allow_header_conformance,
]

SERVICE = FakeService()
APP = create_app(SERVICE, make_config(Path("/nonexistent"), public_url="http://testserver"))
SCHEMA: Any = schemathesis.openapi.from_asgi("/openapi.json", APP)
# An invalid body may also be too large.
SCHEMA.config.checks.negative_data_rejection.expected_statuses.append("413")

# Schemathesis merges a pattern and a length limit into one regular expression. For this pattern,
# that takes half a minute.
POST_COMMIT = SCHEMA.raw_schema["paths"]["/repos/{owner}/{repo}/commits"]["post"]
COMMIT = POST_COMMIT["requestBody"]["content"]["application/json"]
del COMMIT["schema"]["properties"]["message"]["pattern"]


@pytest.fixture(autouse=True)
def one_repository():
    """Resets the service, so that the result for one operation does not depend on the operations
    tested earlier."""
    vars(SERVICE).update(vars(FakeService()))
    asyncio.run(
        SERVICE.create(RepositoryName("alice", "project"), by=Credential(), head=None, key=None)
    )


_PERMITTED_CONSTANTS: dict[object, object] = {}


@pytest.fixture(autouse=True)
def no_constants_from_the_source(monkeypatch):
    """Hypothesis would draw from the literals of all loaded modules, and filter thousands of them
    for each pattern."""
    monkeypatch.setattr(providers, "_get_local_constants", providers.Constants)
    monkeypatch.setattr(providers, "CONSTANTS_CACHE", _PERMITTED_CONSTANTS)


SETTINGS = settings(
    max_examples=5,
    derandomize=True,
    deadline=None,
    database=None,
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=list(HealthCheck),
)
OPERATIONS = [
    f"{method.upper()} {path}"
    for path, methods in SCHEMA.raw_schema["paths"].items()
    for method in methods
]


# Each process first builds strategies that the operations share, which takes seconds.
@pytest.mark.long
@pytest.mark.xdist_group("openapi")
@pytest.mark.parametrize("operation", OPERATIONS)
def test_the_api_conforms_to_its_openapi_document(operation: str) -> None:
    """``SCHEMA.parametrize`` is not used, because every worker would generate all requests during
    test collection."""

    def check(case: Any) -> None:
        case.call_and_validate(checks=EXPECTED)

    (built,) = get_all_tests(
        schema=SCHEMA.include(name=operation), test_func=check, settings=SETTINGS, given_kwargs=None
    )
    _, run_examples = built.ok()
    run_examples()
