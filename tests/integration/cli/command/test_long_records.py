"""Long lists of members, grants and tokens through REST, GitHub's API and the commands: paging,
export, import and restore."""

import json
import re

import pytest

from node.cli.backup.restore import rights
from node.cli.client import records
from node.cli.client.repositories import next_page
from node.cli.client.rest import get, request
from node.cli.command.access import groups, transfer
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.cli.command.output import Output
from node.cli.command.repo import settings
from node.records.access.credentials.tokens import sha256_of
from tests.support.asgi import ask
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.in_process.runtime import A
from tests.support.in_process.site import HOST, site

WEB = "acme/web"
PEOPLE = [f"p{number:03}" for number in range(450)]
RULES = {"HEAD": {"push": ["admin"]}}
RECORDS = {
    **{name: {"kind": "user"} for name in PEOPLE},
    "acme": {"kind": "group", "members": dict.fromkeys(PEOPLE[:20], "write")},
    "p100-team": {"kind": "group", "members": {PEOPLE[449]: "read"}},
    "p100-unused": {"kind": "group", "protect": RULES},
    "staff": {
        "kind": "group",
        "members": dict.fromkeys(PEOPLE[:440], "read") | {"p007": "admin"},
        "protect": RULES,
    },
    WEB: {
        "about": "x" * 350,
        "grants": dict.fromkeys([*PEOPLE[10:130], "p100-team", "staff"], "read"),
        "tokens": {f"t{number:03}": {"sha256": sha256_of(str(number))} for number in range(110)},
    },
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with operated(tmp_path_factory.mktemp("node")) as node:
        node.do("POST", "/repos", {"repo_id": WEB})
        node.do("PATCH", "/access", RECORDS)
        yield node


@pytest.fixture
def short_requests(monkeypatch):
    monkeypatch.setattr(records, "PIECE_BYTES_MAX", 4000)
    monkeypatch.setattr(records, "REQUEST_BYTES_MAX", 4000)
    monkeypatch.setattr(records, "ENTRIES_PER_PAGE", 150)


def printed(capsys):
    """Returns the output of the commands, without the colored lines that the node logs."""
    return re.sub(r"\x1b.*\n", "", capsys.readouterr().out)


def pages(node, path):
    while path:
        answer = get(node.url, path)
        yield answer.require(path)
        path = next_page(answer.link)


def test_a_record_is_whole_unless_the_client_limits_its_entries(node):
    assert node.do("GET", "/access?limit=1000") == {"records": RECORDS, "next": None}
    assert node.do("GET", "/access?name=staff&entries=0")["records"] == {
        "staff": {"kind": "group", "protect": RULES}
    }
    found = [page["records"][WEB] for page in pages(node, f"/access?name={WEB}&entries=61")]
    assert [(len(each.get("grants", ())), len(each.get("tokens", ()))) for each in found] == [
        (61, 0),
        (61, 0),
        (0, 61),
        (0, 49),
    ]
    assert {each["about"] for each in found} == {RECORDS[WEB]["about"]}


def test_a_name_or_a_cursor_shows_no_record_to_a_client_that_may_not_edit_it(node):
    cursor = node.do("GET", "/access?name=staff&entries=5")["next"]
    member = {"Authorization": "Bearer 1"}
    for query in (
        "name=staff",
        f"name=staff&entries=5&cursor={cursor}",
        f"entries=5&cursor={cursor}",
    ):
        assert request(node.url, "GET", f"/access?{query}", headers=member).body == {
            "records": {},
            "next": None,
        }


def test_the_pages_of_a_repositorys_roles_add_up_to_the_whole_list(node):
    whole = node.do("GET", f"/repos/{WEB}/access")["access"]
    assert [each["who"] for each in whole] == [*PEOPLE[:440], PEOPLE[449], *RECORDS[WEB]["tokens"]]
    assert [
        each for page in pages(node, f"/repos/{WEB}/access?limit=147") for each in page["access"]
    ] == whole
    assert [
        node.do("GET", f"/repos/{WEB}/access?account={name}")["access"] for name in ("p449", "p448")
    ] == [[whole[440]], []]


@pytest.mark.long
async def test_githubs_lists_can_be_read_by_link_and_by_page_number(tmp_path):
    lists = {
        f"repos/{WEB}/collaborators?": [*PEOPLE[:440], PEOPLE[449], "root"],
        f"repos/{WEB}/collaborators?affiliation=outside&": PEOPLE[20:130],
        f"repos/{WEB}/collaborators?permission=push&": [*PEOPLE[:20], "root"],
        f"repos/{WEB}/teams?": ["p100-team", "staff"],
        "orgs/acme/teams/staff/members?": PEOPLE[:440],
        "orgs/acme/teams/staff/members?role=maintainer&": ["p007"],
    }
    async with site(tmp_path) as here:
        headers = {
            "Host": HOST,
            "Authorization": f"Bearer {(await here.account('root', admin=True)).token}",
        }
        await here.create(WEB)
        await here.edit(RECORDS)

        async def page(path):
            answer = await ask(here.apps[A], "GET", path, headers=headers)
            return [
                each.get("login") or each["slug"] for each in json.loads(answer.body)
            ], next_page(answer.headers.get("link"))

        for query, expected in lists.items():
            path = f"/api/v3/{query}per_page=100"
            linked = []
            assert (await page(f"{path}&page=2"))[0] == expected[100:200]
            while path:
                names, path = await page(path)
                linked += names
            assert linked == expected


@pytest.mark.long
@pytest.mark.usefixtures("short_requests")
def test_the_commands_list_every_member_and_role(node, capsys):
    groups.show_list(node.url, None, Output())
    assert "and 420 more; see: gitquorum group list staff" in printed(capsys)
    groups.show_list(node.url, "staff", Output())
    assert [line.split()[0] for line in printed(capsys).splitlines()[1:]] == PEOPLE[:440]
    settings.show(node.url, WEB, Output(as_json=True))
    assert len(json.loads(printed(capsys))["access"]) == 551


@pytest.mark.long
@pytest.mark.usefixtures("short_requests")
def test_an_export_can_be_imported_in_several_requests(node, tmp_path, capsys):
    transfer.export(node.url)
    file = tmp_path / "access.json"
    file.write_text(printed(capsys))
    assert json.loads(file.read_text()) == RECORDS
    node.do(
        "PATCH",
        "/access",
        {
            "staff": {"members": None},
            WEB: {"tokens": None, "grants": {"p010": None, "p001": "admin"}},
        },
    )
    transfer.import_(node.url, file, Recorder(), yes=True)
    assert records.records(node.url) == RECORDS


@pytest.mark.long
@pytest.mark.usefixtures("short_requests")
def test_a_restore_that_is_interrupted_within_a_long_record_finishes_it_when_run_again(
    node, tmp_path, monkeypatch
):
    def until_begun(url, step, *args, **options):
        records.change(url, step, *args, **options)
        if "staff" in step:
            raise KeyboardInterrupt

    backup(node.url, tmp_path / "backup", None, Recorder())
    with operated(tmp_path / "other") as other:
        with monkeypatch.context() as patch:
            patch.setattr(rights, "change", until_begun)
            with pytest.raises(KeyboardInterrupt):
                restore(other.url, tmp_path / "backup", Recorder())
        assert 0 < len(records.records(other.url)["staff"]["members"]) < 440
        restore(other.url, tmp_path / "backup", Recorder())
        assert records.records(other.url) == RECORDS
