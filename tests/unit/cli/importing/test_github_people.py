"""Each person on GitHub gets the role that they have there, and no more."""

import pytest

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITHUB, Host
from node.cli.importing.people import github
from node.cli.importing.people.roster import Grants, Person, SshKey
from tests.support.fakes.canned_server import Asked, Server, answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.github.people import FakeOrganization
from tests.support.fakes.github.rest import NOT_FOUND
from tests.support.fakes.source_host import Waits
from tests.support.github import validate_part

ADA = 1
WEB = "acme/web"


@pytest.fixture
def acme():
    return FakeOrganization()


def roster_of(organization, visibility="private", **answers):
    """``answers`` replace those for the paths that end in their names."""

    def answer(asked):
        name = asked.path.partition("?")[0].rpartition("/")[2].replace("-", "_")
        return answers.get(name) or organization.answer(asked) or NOT_FOUND

    owner = organization.name
    fields = {"has_wiki": True, "private": visibility != "public", "visibility": visibility}
    hosted = [HostedRepository(f"{owner}/{each}", **fields) for each in organization.repositories]
    with answering(Server(otherwise=answer)) as server:
        host = Host(GITHUB, server.url, f"{server.url}/api/v3", owner)
        return github.read(SourceApi("secret", Recorder(), Waits()), host, hosted)


def teams_of(roster):
    return {each.slug: each for each in roster.teams}


@pytest.mark.parametrize("base", ["none", "read", "write", "admin"])
def test_members_have_the_base_permission_and_outside_collaborators_do_not(base):
    acme = FakeOrganization(base=base)
    bob = acme.add("bob")
    eve = acme.add("eve", is_member=False)
    acme.add_repository("web", people={"eve": "write"})
    roster = roster_of(acme)
    everybody = teams_of(roster)["everybody"]
    assert everybody.members == {ADA: "read", bob: "read"}
    assert (everybody.role_everywhere or "none") == base
    assert roster.members == {ADA: "admin"}
    assert roster.repositories[WEB].people == {eve: "write"}
    assert [each.login for each in roster.people] == ["ada", "bob", "eve"]


@pytest.mark.parametrize(("private", "may_create"), [(True, True), (False, False), (None, True)])
def test_members_may_create_repositories_if_they_may_create_private_ones(acme, private, may_create):
    acme.settings["members_can_create_repositories"] = True
    acme.settings["members_can_create_private_repositories"] = private
    acme.add_team("everybody")
    assert teams_of(roster_of(acme))["everybody-else"].may_create is may_create


@pytest.mark.parametrize("visibility", ["public", "internal", "private"])
def test_members_go_on_reading_what_is_not_private(acme, visibility):
    acme.add_repository("web")
    roles = roster_of(acme, visibility=visibility).repositories[WEB].teams
    assert list(roles.values()) == ["read"] * (visibility != "private")


def test_an_admin_of_all_repositories_does_not_become_an_owner(acme):
    bob = acme.add("bob")
    acme.add_repository("web")
    acme.roles = [("admin", ["bob"], [])]
    roster = roster_of(acme)
    assert roster.members[bob] == "write"
    assert roster.repositories[WEB].people == {bob: "admin"}


@pytest.mark.parametrize(
    ("there", "here"),
    [
        ("read", "read"),
        ("triage", "read"),
        ("auditor", "read"),
        ("write", "write"),
        ("releaser", "write"),
        ("maintain", "write"),
        ("admin", "admin"),
    ],
)
def test_a_role_becomes_the_highest_one_that_it_includes(acme, there, here):
    bob = acme.add("bob")
    team = acme.add_team("web")
    acme.add_repository("web", people={"bob": there}, teams={"web": there})
    roster = roster_of(acme)
    remarks = [f"the role {there} becomes {here}"] * (there != here)
    assert roster.repositories[WEB] == Grants({bob: here}, {team: here}, [])
    assert roster.people[1].remarks == remarks
    assert roster.teams[0].remarks == remarks


def test_a_child_team_has_its_parents_role_and_its_maintainer_does_not_manage_the_parent(acme):
    bob, eve, ian = map(acme.add, ("bob", "eve", "ian"))
    top = acme.add_team("top", maintainers=["bob"])
    middle = acme.add_team("middle", maintainers=["eve"], parent="top")
    low = acme.add_team("low", "ian", parent="middle")
    acme.add_repository("web", teams={"top": "write", "low": "read"})
    acme.add_repository("api", teams={"low": "admin"})
    roster = roster_of(acme)
    assert teams_of(roster)["top"].members == {bob: "admin", eve: "read", ian: "read"}
    assert roster.repositories[WEB].teams == {top: "write", middle: "write", low: "write"}
    assert roster.repositories["acme/api"].teams == {low: "admin"}


def test_a_role_that_comes_from_a_team_does_not_become_the_persons_own(acme):
    bob = acme.add("bob")
    acme.add_team("leads", "bob")
    acme.add_repository("web", people={"bob": "read"}, teams={"leads": "admin"})
    assert roster_of(acme).repositories[WEB].people == {bob: "read"}


def test_an_organization_role_applies_to_all_repositories(acme):
    bob = acme.add("bob")
    acme.add("eve")
    acme.add_team("security", "eve")
    acme.add_team("interns", parent="security")
    acme.roles = [("maintain", ["bob"], []), ("read", ["bob"], ["security"]), (None, ["eve"], [])]
    roster = roster_of(acme)
    assert roster.members == {ADA: "admin", bob: "write"}
    assert [each.role_everywhere for each in roster.teams] == ["read", "read", None]


def test_organization_roles_that_cannot_be_read_are_named(acme):
    (warning,) = roster_of(acme, organization_roles=(403, {}, {})).warnings
    assert "organization roles are not copied" in warning


def test_a_person_comes_with_the_public_keys_and_address(acme):
    keys = [f"ssh-ed25519 {number}" for number in range(101)]
    bob = acme.add("bob", *keys, email="bob@example.org")
    expected = Person(bob, "bob", "bob@example.org", list(map(SshKey, keys)), remarks=[])
    assert roster_of(acme).people[1] == expected


def test_a_suspended_person_is_locked_and_an_admin_decides_if_the_server_hides_that(acme):
    acme.add("bob", suspended_at="2026-01-01T00:00:00Z")
    acme.add("eve")
    del acme.profiles["eve"]["suspended_at"]
    assert [each.is_locked for each in roster_of(acme).people] == [False, True, None]


def test_the_keys_of_a_names_new_holder_are_not_taken(acme):
    acme.add("bob", "ssh-ed25519 stranger")
    bob = roster_of(acme, bob=(200, {"id": 777, "login": "bob"}, {})).people[1]
    assert (bob.keys, bob.is_locked) == ((), None)


def test_a_wiki_has_its_repositorys_roles_and_a_deploy_key_keeps_its_limit(acme):
    bob = acme.add("bob")
    keys = [
        {"key": "one", "title": "CI", "read_only": True},
        {"key": "two", "title": "Release", "read_only": False},
        {"key": "off", "title": "Old", "read_only": False, "enabled": False},
    ]
    acme.add_repository("web", people={"bob": "write"}, keys=keys)
    found = roster_of(acme).repositories
    assert found[WEB].deploy_keys == [SshKey("one", "CI", False), SshKey("two", "Release", True)]
    assert found[f"{WEB}.wiki"] == Grants({bob: "write"})


def test_a_user_administers_their_own_repositories():
    ada = FakeOrganization("ada")
    ada.settings = None
    bob = ada.add("bob")
    ada.add_repository("web", people={"bob": "write"})
    roster = roster_of(ada)
    assert (roster.is_organization, roster.owner_id, roster.members) == (False, ADA, {})
    assert roster.repositories["ada/web"].people == {ADA: "admin", bob: "write"}


def test_a_token_that_sees_only_a_part_is_refused(acme):
    acme.add("bob")
    acme.caller = "bob"
    with pytest.raises(CommandError, match="an owner's token"):
        roster_of(acme)
    with pytest.raises(CommandError, match="an owner's token"):
        roster_of(FakeOrganization(base=None))


def test_an_apps_token_has_no_caller(acme):
    assert roster_of(acme, user=(403, {}, {})).caller_id is None


@pytest.mark.parametrize("name", ["members", "teams", "collaborators", "keys"])
def test_a_list_that_cannot_be_read_is_not_taken_for_an_empty_one(acme, name):
    acme.add_repository("web")
    with pytest.raises(CommandError, match="HTTP 403"):
        roster_of(acme, **{name: (403, {}, {})})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "model"),
    [
        ("/orgs/acme", "OrganizationFull"),
        ("/orgs/acme/members", "SimpleUser"),
        ("/orgs/acme/teams", "Team"),
        ("/orgs/acme/teams/top/members", "TeamMember"),
        ("/orgs/acme/organization-roles", "OrgsOrgOrganizationRolesGetResponse200"),
        ("/orgs/acme/organization-roles/0/users", "UserRoleAssignment"),
        ("/orgs/acme/organization-roles/0/teams", "TeamRoleAssignment"),
        ("/repos/acme/web/teams", "Team"),
        ("/repos/acme/web/collaborators?affiliation=direct", "Collaborator"),
        ("/repos/acme/web/keys", "DeployKey"),
        ("/users/bob/keys", "KeySimple"),
    ],
)
def test_the_fakes_answers_fit_githubs_schemas(acme, path, model):
    acme.add("bob", "ssh-ed25519 one")
    acme.add_team("top")
    acme.add_team("low", "bob", parent="top")
    acme.roles = [("read", ["ada"], ["top"])]
    key = {"key": "one", "title": "CI", "read_only": True, "enabled": True}
    acme.add_repository("web", people={"bob": "releaser"}, teams={"low": "maintain"}, keys=[key])
    _, body, _ = acme.answer(Asked("GET", path, {}, b""))
    assert body
    validate_part(model, body)
