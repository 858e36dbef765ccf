"""The pages of settings say what will happen and what works, and refuse a form early."""

import pytest
from playwright.sync_api import expect

from node.cli.client.rest import request
from node.protocol.model.ids import ZERO_OID
from tests.browser.chromium import press, tab
from tests.browser.examination import examine
from tests.browser.settings_steps import call, confirm, new_key, record, says
from tests.support.cluster.people import Person, edit

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]


def rename(page, old, new):
    page.goto(f"/{old}/settings")
    page.fill("#new-name", new)
    press(page, "Rename")


def test_a_transfer_lists_and_removes_the_hooks_of_a_cluster_admin(page, scene):
    Person.add(scene.cluster, "dave")
    scene.cluster.create("ada/src")
    edit(scene.cluster, {"ada/src": {"grants": {"acme": "read"}}})
    hook = {"kind": "hook", "url": f"{scene.host.url}/hook", "by": "ada", "since": 1, "owned": True}
    edit(scene.cluster, {"hook:src-ci": hook | {"repos": ["ada/src"]}})
    edit(scene.cluster, {"hook:daves": hook | {"repos": ["dave/*"]}})
    scene.host.mains["/src.git"] = ZERO_OID
    mirror = {"name": "src-copy", "url": f"{scene.host.url}/src.git", "repos": ["ada/src"]}
    call(scene, "POST", "/-/push-mirrors", mirror | {"token": "secret"})

    rename(page, "ada/src", "dave/src")
    expect(page.locator("main li")).to_contain_text(
        [
            "remove the grant of acme",
            "stop sending to the webhook src-ci",
            "stop sending to the push mirror src-copy",
        ]
    )
    expect(page.locator("#kept")).to_contain_text("the webhook daves, which covers dave/*")
    examine(page)
    confirm(page, scene.ada)
    expect(page).to_have_url("/dave/src/settings?done=rename#rename")
    assert not record(scene, "hook:src-ci")
    assert not record(scene, "hook:src-copy")
    assert record(scene, "hook:daves")
    edit(scene.cluster, {"hook:daves": None})


def test_a_name_that_a_repository_has_passed_through_is_created_with_its_description(page, scene):
    scene.cluster.create("ada/x1")
    for old, new in (("x1", "y1"), ("y1", "z1")):
        call(scene, "POST", f"/repos/ada/{old}/rename", {"to": f"ada/{new}"})
    page.goto("/-/new")
    page.fill("#name", "y1")
    page.fill("[name=about]", "The second")
    press(page, "Create repository")
    press(page, "Confirm")
    expect(page).to_have_url("/ada/y1")
    assert record(scene, "ada/y1")["about"] == "The second"
    assert "about" not in record(scene, "ada/z1")


def test_a_deploy_key_says_that_it_has_stopped_and_is_not_added_again(browser, page, scene):
    maker = Person.add(scene.cluster, "maker")
    scene.cluster.create("ada/deployed")
    edit(scene.cluster, {"ada/deployed": {"grants": {"maker": "admin"}}})
    key = new_key()

    def add(page):
        page.goto("/ada/deployed/settings")
        page.get_by_label("Key name").fill("ci")
        page.get_by_label("Public key").fill(key)
        page.locator("#key select").select_option("write")
        press(page, "Add key")

    with tab(browser, scene.url, maker.cookie()) as makers:
        add(makers)
        confirm(makers, maker)
        expect(makers.get_by_text("its creator")).to_have_count(0)
    edit(scene.cluster, {"ada/deployed": {"grants": {"maker": "read"}}})
    page.goto("/ada/deployed/settings")
    expect(page.locator("tr", has_text="SHA256")).to_contain_text("It cannot push")
    edit(scene.cluster, {"ada/deployed": {"grants": {"maker": None}}})
    add(page)
    says(page, "the key ci exists already, and has stopped")
    expect(page.locator("tr", has_text="SHA256")).to_contain_text("It has stopped")
    patch = {"ada/deployed": {"keys": {"ci": {"key": key}}}}
    assert request(scene.url, "PATCH", "/access", body=patch).status == 422

    press(page, "Remove the key ci")
    press(page, "Confirm")
    add(page)
    confirm(page, scene.ada)
    says(page, "The key works on every node")
    expect(page.get_by_text("its creator")).to_have_count(0)


def test_only_the_last_cluster_admin_is_demoted_with_a_warning(page, scene):
    edit(scene.cluster, {"deputy": {"kind": "user", "admin": True}})
    records = call(scene, "GET", "/access")["records"]
    others = [name for name, each in records.items() if each.get("admin") and name != "ada"]
    ask = "form:has([value=demote]) button"
    page.goto("/-/admin/accounts/ada")
    page.click(ask)
    says(page, "Withdraw the admin role from ada")
    expect(page.get_by_text("no cluster admin is left")).to_have_count(0)

    edit(scene.cluster, {name: {"disabled": True} for name in others})
    page.goto("/-/admin/accounts/ada")
    page.click(ask)
    says(page, "Afterwards no cluster admin is left")
    edit(scene.cluster, {name: {"disabled": False} for name in others})


@pytest.mark.parametrize(
    ("path", "field", "name", "button", "refusal"),
    [
        ("/ada/empty/settings", "#new-name", "ada/web", "Rename", "the name ada/web is in use"),
        ("/-/trash", "[value='ada/old'][name=name]", "ada/web", "Undelete ada/old", "is in use"),
        ("/-/admin/groups/acme", "[name=to][required]", "ada", "Rename", "the name ada is in use"),
        ("/-/admin/groups", "[name=name]", "acme", "Add group", "the group acme already exists"),
    ],
)
def test_a_taken_name_is_refused_before_the_token_is_asked_for(
    page, path, field, name, button, refusal
):
    page.goto(path)
    page.fill(field, name)
    press(page, button)
    expect(page.locator("#why")).to_contain_text(refusal)
    expect(page.get_by_role("button", name="Confirm")).to_have_count(0)


def test_the_trash_tells_two_repositories_of_one_name_apart(page, scene):
    for about in ("The first twin", "The second twin"):
        call(scene, "POST", "/repos?reuse_name=true", {"repo_id": "ada/twin"})
        edit(scene.cluster, {"ada/twin": {"about": about}})
        call(scene, "DELETE", "/repos/ada/twin")
    page.goto("/-/trash")
    expect(page.locator("h2:text-is('ada/twin') + p")).to_have_text(
        ["The first twin", "The second twin"]
    )
    assert len(set(page.locator(".id", has_text="ada/twin").all_inner_texts())) == 2
