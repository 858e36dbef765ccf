"""People change files in the browser, which keeps their bytes and what they have typed."""

from base64 import b64decode

import pytest
from playwright.sync_api import expect

from tests.browser.chromium import back, tab
from tests.browser.colleagues import press
from tests.browser.examination import examine
from tests.support.cluster.people import History, Person, edit

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("browser")]

REPOSITORY = "wanda/handbook"
README = "# Handbook\r\n\r\nRead teh rules.\r\n"
ODD = "\n\x01\x1b[0m\x7f\x85\xa0\u202e\u2028\ufffe\t</textarea>&amp;\r\rteh\r\nlast"
COMMIT = "Commit the change"
SELECT_WORD = """(field, word) => {
    const at = field.value.indexOf(word);
    field.setSelectionRange(at, at + word.length);
}"""
COUNT_CLICKS = """addEventListener("click", ({isTrusted}) => {
    if (isTrusted) sessionStorage.clicks = Number(sessionStorage.clicks ?? 0) + 1;
}, true)"""


@pytest.fixture(scope="module")
def people(scene, tmp_path_factory):
    """Wanda writes, and Rudi reads. Each test has files of its own."""
    wanda = Person.add(scene.cluster, "wanda")
    rudi = Person.add(scene.cluster, "rudi")
    scene.cluster.create(REPOSITORY)
    edit(scene.cluster, {REPOSITORY: {"grants": {"rudi": "read"}}})
    history = History()
    files = {"README.md": README, "odd": ODD, "notes": "one\ntwo\nthree\nfour\nfive\n"}
    files |= {"old": README, ".gitattributes": "*.psd filter=lfs -text\n"}
    history.commit("Begin", files)
    wanda.push(history.write(tmp_path_factory.mktemp("wanda") / "handbook"), REPOSITORY)
    return wanda, rudi


def content(person, path):
    return b64decode(person.call("GET", f"{REPOSITORY}/contents/{path}")["content"]).decode()


def retype(page, old, new):
    """Selects a word in the text field, and types another."""
    page.locator("#text").evaluate(SELECT_WORD, old)
    page.keyboard.type(new)


def test_a_reader_fixes_a_typo_in_three_clicks_and_a_writer_reverts_it(browser, scene, people):
    wanda, rudi = people
    with tab(browser, scene.url, rudi.cookie()) as page:
        page.add_init_script(COUNT_CLICKS)
        page.goto(f"/{REPOSITORY}/files/main:README.md")
        page.get_by_role("link", name="Edit", exact=True).click()
        page.get_by_label("Text").click()
        retype(page, "teh", "the")
        press(page, "Propose the change")
        expect(page.locator(".pull-facts")).to_contain_text("rudi wants to merge")
        assert page.evaluate("sessionStorage.clicks") == "3"
        assert "draft" not in page.evaluate("Object.keys(localStorage).join()")
        address = page.url

    with tab(browser, scene.url, wanda.cookie()) as page:
        page.goto(address)
        press(page, "Merge pull request")
        assert content(wanda, "README.md") == README.replace("teh", "the")

        page.get_by_role("link", name="Revert", exact=True).click()
        page.get_by_label("Description").fill("The typo is a test of attention.")
        press(page, "Create pull request")
        press(page, "Merge pull request")
        assert content(wanda, "README.md") == README
        page.goto(address)
        expect(page.locator("#merge")).to_contain_text("Reverted on main by pull request")


@pytest.mark.long
def test_control_characters_survive_the_text_field_and_its_preview(browser, scene, people):
    wanda, _ = people
    with tab(browser, scene.url, wanda.cookie()) as page:
        page.goto(f"/{REPOSITORY}/edit/main:odd")
        expect(page.get_by_label("Text")).to_be_focused()
        retype(page, "teh", "the")
        page.get_by_role("button", name="Preview the change").click()
        expect(page.locator("#preview ins")).to_have_count(1)
        examine(page)
        press(page, COMMIT)
    assert content(wanda, "odd") == ODD.replace("teh", "the")


@pytest.mark.long
def test_a_text_outlasts_back_a_reload_a_second_tab_and_a_conflict(browser, scene, people):
    wanda, _ = people
    address = f"/{REPOSITORY}/edit/main:notes"
    with tab(browser, scene.url, wanda.cookie()) as page:
        text = page.get_by_label("Text")
        page.goto(address)
        retype(page, "two", "mine")
        page.get_by_role("link", name="Cancel").click()
        page.wait_for_url("**/files/main:notes")
        back(page)
        expect(text).to_have_value("one\nmine\nthree\nfour\nfive\n")

        with tab(browser, scene.url, wanda.cookie(), java_script_enabled=False) as elsewhere:
            elsewhere.goto(address)
            elsewhere.get_by_label("Text").fill("one\ntheirs\nthree\nfour\nFIVE\n")
            elsewhere.get_by_role("button", name=COMMIT).click()
            elsewhere.wait_for_url("**/files/main:notes")

        # The draft still applies to the version on which it began.
        second = page.context.new_page()
        second.goto(address)
        expect(second.get_by_label("Text")).to_have_value("one\nmine\nthree\nfour\nfive\n")
        page.reload()
        press(page, COMMIT)
        marked = "one\n<<<<<<< your text\nmine\n=======\ntheirs\n>>>>>>> newer text\n"
        for each in (page, second):
            expect(each.get_by_label("Text")).to_have_value(f"{marked}three\nfour\nFIVE\n")
        examine(page)

        text.fill("one\nours\nthree\nfour\nFIVE\n")
        page.goto(address)
        press(page, COMMIT)
        assert content(wanda, "notes") == "one\nours\nthree\nfour\nFIVE\n"
        assert "draft" not in page.evaluate("Object.keys(localStorage).join()")


@pytest.mark.long
def test_a_text_outlasts_a_reload_after_its_file_was_renamed(browser, scene, people):
    wanda, _ = people
    address = f"/{REPOSITORY}/edit/main:old"
    with tab(browser, scene.url, wanda.cookie()) as page:
        page.goto(address)
        retype(page, "teh", "the")
        with tab(browser, scene.url, wanda.cookie()) as elsewhere:
            elsewhere.goto(address)
            elsewhere.get_by_label("Path").fill("new")
            press(elsewhere, COMMIT)
            elsewhere.goto(address)
            expect(elsewhere.get_by_label("Text")).to_be_hidden()
        page.reload()
        press(page, COMMIT)
    assert content(wanda, "new") == README.replace("teh", "the")


@pytest.mark.long
def test_files_are_uploaded_to_a_new_branch_without_scripts(browser, scene, people):
    wanda, _ = people
    picture = bytes(range(256)) * 8000
    files = {'Grüße "1"; 100%.txt': b"a\r\n", "logo.psd": picture}
    with tab(browser, scene.url, wanda.cookie(), java_script_enabled=False) as page:
        page.goto(f"/{REPOSITORY}")
        page.get_by_role("link", name="Upload").click()
        chosen = [{"name": name, "mimeType": "", "buffer": each} for name, each in files.items()]
        page.get_by_label("Files", exact=True).set_input_files(chosen)
        page.get_by_label("Commit to a new branch").check()
        page.get_by_label("Name of the new branch").fill("art")
        page.get_by_role("button", name=COMMIT).click()
        for name in files:
            expect(page.get_by_role("link", name=name)).to_be_visible()
        page.get_by_role("link", name="logo.psd").click()
        expect(page.locator("main")).to_contain_text("stored by Git LFS")
        assert page.request.get(f"/{REPOSITORY}/raw/art:logo.psd").body() == picture
