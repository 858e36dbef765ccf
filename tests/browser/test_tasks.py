"""A task that begins on a page can be finished there."""

import re

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import back, press, tab
from tests.support.cluster.harness import git, git_environment, refs_of, run
from tests.support.cluster.people import History, edit

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]

FILE = "/ada/web/files/main:src/pkt.py"
PINNED = r"/ada/web/{}/[0-9a-f]{{40}}:{}$"


def follow(page, name):
    with page.expect_navigation():
        page.locator("main").get_by_role("link", name=name, exact=True).first.click()


def address_of(scene, name):
    return f"{scene.url.replace('://', f'://ada:{scene.ada.token}@')}/{name}.git"


def refs(scene, name, folder):
    return refs_of(git("ls-remote", address_of(scene, name), cwd=folder).out)


def two_commits(scene, name, folder):
    scene.cluster.create(name)
    history = History()
    history.commit("Begin", {"a": "1\n"})
    history.tag("0.1")
    history.commit("The second step", {"a": "2\n"})
    history.tag("0.2")
    scene.ada.push(history.write(folder), name)
    return folder


@pytest.mark.long
def test_twelve_deleted_branches_are_restored_singly_or_together(page, scene, tmp_path):
    folder = two_commits(scene, "ada/twelve", tmp_path / "twelve")
    names = [f"refs/heads/b{number:02}" for number in range(12)]
    scene.ada.push(folder, "ada/twelve", *(f"main:{name}" for name in names))
    before = refs(scene, "ada/twelve", folder)
    scene.ada.push(folder, "ada/twelve", *(f":{name}" for name in names))
    page.goto("/ada/twelve/pushes")
    expect(page.locator("a.restore")).to_have_count(12)
    page.locator("a.restore").last.click()
    press(page, "Restore")

    follow(page, "Restore all…")
    scene.ada.push(folder, "ada/twelve", f"0.1:{names[0]}")
    press(page, "Restore 11 refs")
    expect(page.get_by_role("alert")).to_contain_text("some of these refs have changed")
    edit(scene.cluster, {"ada/twelve": {"protect": {names[5]: {"push": []}}}})
    press(page, "Restore 10 refs")
    expect(page.get_by_role("alert")).to_contain_text(names[5])
    assert names[1] not in refs(scene, "ada/twelve", folder)

    edit(scene.cluster, {"ada/twelve": {"protect": {names[5]: None}}})
    press(page, "Restore 10 refs")
    assert refs(scene, "ada/twelve", folder) == before | {names[0]: before["refs/tags/0.1"]}


def test_a_force_push_shows_the_commits_that_it_has_removed(page, scene, tmp_path):
    folder = two_commits(scene, "ada/forced", tmp_path / "forced")
    scene.ada.push(folder, "ada/forced", "+0.1:refs/heads/main")
    page.goto("/ada/forced/pushes")
    page.get_by_role("link", name=re.compile("→")).click()
    expect(page.locator("h3 + .commits")).to_contain_text("The second step")


@pytest.mark.long
def test_two_tags_are_compared_without_typing_an_address(page, scene, tmp_path):
    two_commits(scene, "ada/tagged", tmp_path / "tagged")
    page.goto("/ada/tagged/refs")
    page.locator("tr", has_text="0.1").get_by_role("link", name="Compare").click()
    page.get_by_label("To", exact=True).fill("0.3")
    press(page, "Compare")
    expect(page.get_by_role("alert")).to_contain_text("no branch, tag or commit 0.3")
    page.get_by_label("To", exact=True).fill("0.2")
    press(page, "Compare")
    expect(page.locator("main")).to_contain_text("0.2 is 1 commit ahead of 0.1")
    expect(page.get_by_label("From")).to_have_value("0.1")
    expect(page.locator("main")).not_to_contain_text("git switch")


@pytest.mark.long
def test_links_keep_the_selected_lines_and_the_view(page):
    page.goto(FILE)
    page.click("#L2 > a")
    page.click("#L3 > a", modifiers=["Shift"])
    for link in ("Permanent link", "Blame", "File"):
        follow(page, link)
        expect(page.locator(".marked")).to_have_count(2)
    for kind, place in (("files", "README.md?source=1#L2"), ("find", "?q=step")):
        page.goto(f"/ada/web/{kind}/main:{place}")
        follow(page, "Permanent link")
        expect(page).to_have_url(re.compile(PINNED.format(kind, re.escape(place))))


@pytest.mark.long
def test_the_selected_lines_outlast_the_sign_in(browser, scene):
    with tab(browser, scene.url) as page:
        page.goto(f"{FILE}#L2-L3")
        follow(page, "Blame")
        follow(page, "Sign in")
        page.fill("#token", scene.ada.token)
        press(page, "Sign in")
        expect(page).to_have_url("/ada/web/blame/main:src/pkt.py#L2-L3")
        expect(page.locator(".marked")).to_have_count(2)


@pytest.mark.long
@pytest.mark.parametrize("has_history", [False, True])
def test_the_commands_of_an_empty_repository_allow_a_plain_push(page, scene, tmp_path, has_history):
    def shell(command):
        settings = {"GIT_CONFIG_KEY_0": "init.defaultBranch", "GIT_CONFIG_VALUE_0": "master"}
        run(["sh", "-c", command], git_environment(GIT_CONFIG_COUNT="1", **settings), tmp_path)

    name = scene.cluster.create(f"ada/first-{has_history}".lower())
    page.goto(f"/{name}")
    start, remote, *_, push = page.locator(".command pre").all_inner_texts()
    (tmp_path / "a").write_text("1\n")
    shell("git init && git add . && git commit -m Old && git tag v1" if has_history else start)
    shell(remote.replace("://", f"://ada:{scene.ada.token}@"))
    shell(push)
    shell("git commit --allow-empty -m Later && git push")
    pushed = {"refs/heads/master", "refs/tags/v1"} if has_history else {"refs/heads/main"}
    assert set(refs(scene, name, tmp_path)) == pushed
    page.reload()
    expect(page.locator(".last")).to_be_visible()


@pytest.mark.long
def test_back_and_a_reload_keep_the_filtered_list_of_files(page):
    def is_filtered():
        expect(page.locator("main input")).to_have_value("pkt")
        expect(page.locator("#found a")).to_have_text(["src/pkt.py"])

    page.goto("/ada/web")
    with page.expect_navigation():
        page.keyboard.press("t")
    page.locator("main input").fill("pkt")
    is_filtered()
    follow(page, "src/pkt.py")
    back(page)
    is_filtered()
    page.reload()
    is_filtered()


@pytest.mark.long
def test_the_cluster_page_says_when_a_selection_keeps_it_out_of_date(page, scene):
    page.goto("/-/cluster")
    page.locator(".nodes").select_text()
    scene.cluster.create("ada/unseen")
    expect(page.locator("#paused")).to_be_visible()
    expect(page.locator("#now")).not_to_contain_text("ada/unseen")
    page.evaluate("getSelection().removeAllRanges()")
    expect(page.locator("#now")).to_contain_text("ada/unseen")
    expect(page.locator("#paused")).to_be_hidden()
