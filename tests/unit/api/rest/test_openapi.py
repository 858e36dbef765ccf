"""The OpenAPI document matches the code and is complete, and its examples are valid against its
schemas."""

import json
from functools import cache
from typing import Any

import jsonschema_rs
import pytest

from api.app import bare_app
from api.rest import openapi
from tests import ROOT

DOCUMENT: dict[str, Any] = openapi.document(bare_app())
OPERATIONS = [
    pytest.param(operation, id=operation["operationId"])
    for path in DOCUMENT["paths"].values()
    for operation in path.values()
]


def test_the_checked_in_openapi_document_matches_the_code() -> None:
    committed = ROOT / "docs" / "openapi.json"
    assert committed.read_text() == openapi.text(bare_app()), "run: make generate-openapi"


def test_the_openapi_document_lists_exactly_the_public_paths() -> None:
    one = "/repos/{owner}/{repo}"
    found = {
        (method.upper(), path) for path, methods in DOCUMENT["paths"].items() for method in methods
    }
    assert found == {
        ("GET", "/repos/{owner}/{repo}/search"),
        ("GET", "/-/search"),
        ("GET", "/repos/{owner}/{repo}/quota"),
        ("GET", "/repos/{owner}/{repo}/protection"),
        ("GET", "/repos/{owner}/{repo}/missing-files"),
        ("GET", "/-/quotas/{owner}"),
        ("POST", "/-/trash/revocations"),
        ("GET", "/-/departures"),
        ("GET", "/-/departures/{owner}"),
        ("POST", "/-/departures/{owner}"),
        ("GET", "/-/last-use"),
        ("POST", "/-/owners/{owner}/rename"),
        ("GET", "/-/renames"),
        ("GET", "/health"),
        ("GET", "/-/ssh"),
        ("GET", "/-/ca"),
        ("GET", "/-/upgrade"),
        ("POST", "/-/upgrade/finalize"),
        ("GET", "/livez"),
        ("GET", "/-/nodes"),
        ("POST", "/-/nodes"),
        ("PATCH", "/-/nodes"),
        ("PATCH", "/-/nodes/{node}"),
        ("DELETE", "/-/nodes/{node}"),
        ("POST", "/-/nodes/{node}/replacement"),
        ("POST", "/-/invitations"),
        ("POST", "/-/join"),
        ("POST", "/-/recover"),
        ("GET", "/readyz"),
        ("GET", "/problems/{slug}"),
        ("POST", "/repos"),
        ("GET", "/repos"),
        ("GET", one),
        ("PATCH", one),
        ("DELETE", one),
        ("POST", f"{one}/rename"),
        ("GET", f"{one}/conflicts"),
        ("GET", f"{one}/outposts"),
        ("PUT", f"{one}/outposts/{{region}}"),
        ("DELETE", f"{one}/outposts/{{region}}"),
        ("GET", "/-/outposts"),
        ("GET", "/-/trash"),
        ("PATCH", "/-/trash"),
        ("POST", "/-/trash/{owner}/{repo}/undelete"),
        ("DELETE", "/-/trash/{owner}/{repo}"),
        ("GET", f"{one}/refs"),
        ("GET", f"{one}/replicas"),
        ("GET", f"{one}/voters"),
        ("GET", f"{one}/sweep"),
        ("POST", f"{one}/sweep"),
        ("GET", f"{one}/sweep-preview"),
        ("GET", f"{one}/deletion-preview"),
        ("GET", f"{one}/history"),
        ("GET", f"{one}/reflog"),
        ("GET", f"{one}/reviews"),
        ("POST", f"{one}/restore-ref"),
        ("POST", f"{one}/commits"),
        ("GET", "/transactions/{transaction_id}"),
        ("GET", "/whoami"),
        ("GET", "/access"),
        ("GET", "/access/log"),
        ("PATCH", "/access"),
        ("POST", "/tokens"),
        ("GET", "/hooks"),
        ("POST", "/hooks"),
        ("DELETE", "/hooks/{hook}"),
        ("POST", "/hooks/{hook}/adopt"),
        ("POST", "/hooks/{hook}/test"),
        ("POST", "/-/mail/test"),
        ("GET", "/-/push-mirrors"),
        ("POST", "/-/push-mirrors"),
        ("GET", "/-/push-mirrors/{mirror}"),
        ("DELETE", "/-/push-mirrors/{mirror}"),
        ("PUT", "/-/push-mirrors/{mirror}/token"),
        ("POST", "/-/push-mirrors/{mirror}/overwrite"),
        ("POST", "/-/push-mirrors/{mirror}/retry"),
        ("POST", "/-/push-mirrors/{mirror}/resume"),
        ("GET", f"{one}/access"),
    }


@cache
def validator_of(schema: str) -> Any:
    """Most responses share their schema, and compiling one takes far longer than using it."""
    return jsonschema_rs.validator_for({**json.loads(schema), "components": DOCUMENT["components"]})


@pytest.mark.slow
@pytest.mark.parametrize("operation", OPERATIONS)
def test_every_response_is_fully_documented(operation: dict[str, Any]) -> None:
    for status, response in operation["responses"].items():
        assert response["description"], status
        assert "X-Request-Id" in response["headers"], status
        if status == "304":
            assert "content" not in response
            continue
        (media_type, content), *more = response["content"].items()
        other_types = (
            ["text/plain"] if (operation["operationId"], status) == ("hostKeys", "200") else []
        )
        assert [other for other, _ in more] == other_types
        assert (media_type == "application/problem+json") == (int(status) >= 400)
        examples = (
            [content["example"]]
            if "example" in content
            else [one["value"] for one in content["examples"].values()]
        )
        assert examples, status
        for example in examples:
            validator_of(json.dumps(content["schema"])).validate(example)
            assert int(status) < 400 or example["status"] == int(status)


def test_every_503_has_retry_after() -> None:
    for parameter in OPERATIONS:
        operation: Any = parameter.values[0]
        assert "Retry-After" in operation["responses"]["503"]["headers"], operation["operationId"]


def test_the_document_is_valid_json_for_openapi_3_1() -> None:
    assert json.loads(openapi.text(bare_app()))["openapi"].startswith("3.1")


def test_a_request_example_keeps_the_null_that_deletes_a_file() -> None:
    paths = openapi.document(bare_app())["paths"]
    body = paths["/repos/{owner}/{repo}/commits"]["post"]["requestBody"]
    assert body["content"]["application/json"]["schema"]["example"]["files"][-1]["content"] is None
