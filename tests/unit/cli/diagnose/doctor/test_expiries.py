"""``doctor`` combines what the nodes know about expiring tokens."""

from collections import namedtuple

from node.cli.client.rest import NodeAnswer
from node.cli.diagnose.doctor import expiries
from node.service.checks.expiries import SHOWN

Node = namedtuple("Node", "id url")


def listing(*names, ends="2028-01-02", last_admin=False):
    shared = {"kind": "token", "ends": ends, "last_admin": last_admin, "renewal": "renew"}
    return NodeAnswer(200, {"credentials": [{"name": name, **shared} for name in names]})


def details(monkeypatch, *answers, every=False):
    monkeypatch.setattr(expiries, "get", lambda url, _: answers[url])
    nodes = (Node(f"node-{at + 1}", at) for at in range(len(answers)))
    statuses = {node: {"ready": True, "health": {"node_id": node.id}} for node in nodes}
    found = expiries.expiring_credentials(statuses, every=every)
    assert {each.state for each in found} == {"note"}
    return [each.detail for each in found]


def test_each_token_is_noted_once_and_the_admins_last_one_comes_first(monkeypatch):
    many = listing(*(f"bob/t{number}" for number in range(20)))
    answers = (many, many, listing("zoe/first", ends="2028-01-09", last_admin=True))
    found = details(monkeypatch, *answers)
    assert found[0].startswith("the token zoe/first ends on 2028-01-09, and no cluster admin")
    assert found[SHOWN:] == ["21 tokens and keys expire soon, and only 10 are shown"]
    assert len(details(monkeypatch, *answers, every=True)) == 21


def test_a_node_that_fails_is_named(monkeypatch):
    assert details(monkeypatch, listing(), NodeAnswer(500, {})) == [
        "node-2 could not tell which tokens and keys expire soon"
    ]
