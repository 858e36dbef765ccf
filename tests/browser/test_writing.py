"""Two colleagues write with the page's script, and axe examines each state."""

import pytest
from playwright.sync_api import expect

from tests.browser import writing_steps as steps
from tests.browser.colleagues import REPOSITORY, Colleagues, press
from tests.browser.examination import examine
from tests.support.cluster.lab import lab
from tests.support.cluster.people import History, Person, edit

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
]

CODE = "".join(f"def step_{at}(cart):\r\n    return total(cart, {at})\r\n\r\n" for at in range(4))
TEMPLATE = "## How can this change be undone?"


def test_a_range_gets_a_suggestion_that_is_applied_with_another(browser, tmp_path):
    history = History()
    history.commit("Begin", {"cart.py": CODE, ".github/pull_request_template.md": TEMPLATE})
    history.commit("Add tax", {"cart.py": CODE.replace("total", "taxed")}, branch="tax", onto=1)
    with lab(nodes=1, access="tokens") as cluster:
        people = [Person.add(cluster, name) for name in ("pia", "rob")]
        cluster.create(REPOSITORY)
        edit(cluster, {REPOSITORY: {"grants": {"rob": "write"}}})
        team = Colleagues(browser, cluster.node(1).url, tmp_path, *people)
        team.pia.push(history.write(tmp_path / "shop"), REPOSITORY, "main", "tax")
        pull = f"/{REPOSITORY}/pull/1"

        with team.tab(team.pia) as page:
            page.goto(f"/{REPOSITORY}/pull/new/tax")
            steps.open_with_reviewer(page, "rob", TEMPLATE)

        with team.tab(team.rob) as page:
            page.goto(f"{pull}/files")
            steps.suggest(page, "cart.py", 1, 4, "taxed", "gross")
            draft = steps.suggest(page, "cart.py", 7, 8, "taxed", "net", drags=False)
            expect(page.locator(".draft")).to_have_count(2)
            draft.locator("textarea").press_sequentially("Right, @p")
            expect(page.get_by_role("option", name="pia")).to_be_visible()
            examine(page)
            page.reload()
            expect(page.get_by_label("From line").last).to_have_value("7")
            page.get_by_role("link", name="Finish your review").click()
            press(page, "Request changes")

        with team.tab(team.pia) as page:
            page.goto(pull)
            expect(page.locator(".thread > summary").first).to_contain_text("lines 1 to 4")
            examine(page)
            steps.apply_suggestions(page)
            expected = CODE.replace("total(cart, 0", "gross(cart, 0")
            expected = expected.replace("total(cart, 2", "net(cart, 2").replace("total", "taxed")
            assert page.request.get(f"/{REPOSITORY}/raw/tax:cart.py").text() == expected
            page.goto(f"/{REPOSITORY}/blame/tax:cart.py")
            steps.blame_before(page, "taxed(cart, 0)")
            steps.find_among_owners(page, "pia", "Add tax")

        with team.tab(team.rob, java_script_enabled=False) as page:
            page.goto(pull)
            page.get_by_label("Add a comment").fill("*Thanks*")
            with page.context.expect_page() as opened:
                page.get_by_role("button", name="Preview").last.click()
            expect(opened.value.locator("#preview em")).to_have_text("Thanks")
            expect(page.get_by_label("Add a comment")).to_have_value("*Thanks*")
