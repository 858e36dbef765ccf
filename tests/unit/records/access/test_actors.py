"""A recorded name tells an account, a repository's token and an operator apart."""

import pytest

from node.records.access.actors import Actor
from node.records.access.rules import client_of


@pytest.mark.parametrize(
    ("name", "is_repository_token", "is_operator", "client"),
    [
        ("ada/laptop", False, False, "ada"),
        ("acme/web/ci", True, False, "acme/web/ci"),
        ("operator/node-1", False, True, "operator/node-1"),
        ("operator/web/ci", True, False, "operator/web/ci"),
        ("operator", False, False, ""),
        ("anonymous", False, False, ""),
    ],
)
def test_each_form_of_name_is_recognized(name, is_repository_token, is_operator, client):
    actor = Actor.parse(name)
    assert actor.is_repository_token == is_repository_token
    assert actor.is_operator == is_operator
    assert client_of(name) == client


def test_a_rotated_token_has_the_label_of_its_successor():
    assert Actor.parse("acme/web/ci~").present_label == "ci"
