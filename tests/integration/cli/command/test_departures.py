"""``user disable``, ``user remove`` and ``group remove`` against a real node."""

import pytest

from node.cli.client.errors import Exit
from node.cli.command.access import offboarding
from node.cli.command.access.offboarding import Choices
from node.cli.command.output import Output
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with operated(tmp_path_factory.mktemp("node")) as node:
        node.do("PATCH", "/access", {"bob": {"kind": "user"}, "acme": {"kind": "group"}})
        yield node


@pytest.mark.parametrize(
    ("remove", "name", "said"),
    [
        (offboarding.remove_group, "bob", "bob is a user, not a group"),
        (offboarding.remove_user, "acme", "acme is a group, not a user"),
        (offboarding.remove_group, "amce", "amce"),
        (offboarding.remove_user, "bbo", "bbo"),
    ],
)
def test_only_an_existing_user_or_group_can_be_removed(node, remove, name, said):
    before = node.do("GET", "/access")["records"]
    with refused(Exit.NOT_FOUND, said):
        remove(node.url, name, Recorder(), Choices(), lambda _: True)
    assert node.do("GET", "/access")["records"] == before


def test_a_departure_lists_the_tokens_that_the_user_may_know(node, capsys):
    node.do("POST", "/repos", {"repo_id": "acme/web"})
    token = {"sha256": "0" * 64, "by": "bob/laptop"}
    node.do("PATCH", "/access", {"acme/web": {"tokens": {"ci": token}}})
    offboarding.remove_user(node.url, "bob", Output(), Choices(dry_run=True), lambda _: True)
    assert "gitquorum token revoke ci --repo acme/web" in capsys.readouterr().out
