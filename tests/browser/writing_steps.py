"""What people do while they write, as steps of a story. Each takes a tab with its scripts."""

from playwright.sync_api import expect

from tests.browser.colleagues import press


def open_with_reviewer(page, reviewer, template):
    """On the form for a new pull request, whose repository has a template with these words."""
    description = page.get_by_label("Description")
    assert template in description.input_value()
    description.press("ControlOrMeta+End")
    description.press_sequentially(f"\n\n**Please** look, @{reviewer[:2]}")
    complete(page, reviewer)
    page.get_by_role("button", name="Preview").click()
    expect(page.locator(".preview strong").last).to_have_text("Please")
    expect(page.locator(".preview").get_by_role("link", name=f"@{reviewer}")).to_be_visible()

    page.get_by_label("Reviewers").press_sequentially(reviewer[:2])
    complete(page, reviewer)
    press(page, "Create pull request")
    expect(page.locator(".merge-box")).to_contain_text(reviewer)


def complete(page, name):
    """Takes the name that the field with the focus offers first."""
    expect(page.get_by_role("option", name=name, selected=True)).to_be_visible()
    page.keyboard.press("Enter")
    expect(page.get_by_role("listbox")).to_be_hidden()
    assert page.locator(":focus").input_value().endswith(f"{name} ")


def comment_on_range(page, path, first, last, *, drags=True):
    """In the Files tab. Returns the draft, which has the focus."""
    lines = page.locator(f'[data-path="{path}"]')
    start, end = (lines.locator(f'[name=at][value$="R{each}"]') for each in (first, last))
    if drags:
        start.hover()
        page.mouse.down()
        end.hover()
        page.mouse.up()
    else:
        start.click()
        end.click(modifiers=["Shift"])
    draft = page.locator(f'.draft:has(textarea[name$=":RIGHT:{last}:{path}"])')
    expect(draft.locator("textarea")).to_be_focused()
    expect(draft.get_by_label("From line")).to_have_value(str(first) if first < last else "")
    expect(draft).to_contain_text(f"lines {first} to {last}" if first < last else f"line {last}")
    expect(page.locator(".chosen")).to_have_count(last - first + 1)
    return draft


def suggest(page, path, first, last, old, new, *, drags=True):
    """Writes a draft that suggests the word ``new`` for ``old`` in these lines."""
    draft = comment_on_range(page, path, first, last, drags=drags)
    text = draft.locator("textarea")
    page.keyboard.type("How about this?")
    draft.get_by_role("button", name="Suggest a change").click()
    expect(text).not_to_have_value("How about this?")
    assert old in text.input_value()
    draft.get_by_role("button", name="Preview").click()
    text.fill(text.input_value().replace(old, new))
    expect(draft.locator(".suggestion ins").first).to_contain_text(new)
    expect(draft.locator(".suggestion del").first).to_contain_text(old)
    return draft


def apply_suggestions(page):
    """Applies all suggestions of the conversation or the Files tab, in one commit."""
    boxes = page.get_by_label("Select for one commit")
    count = boxes.count()
    if count > 1:
        for box in boxes.all():
            box.check()
    press(page, f"Apply {count} suggestions in one commit" if count > 1 else "Apply suggestion")
    expect(boxes).to_have_count(0)
    expect(page.locator(".thread > summary", has_text="Resolved").nth(count - 1)).to_be_visible()


def blame_before(page, words):
    """On a blame, goes to the revision before the first change. That has these words."""
    page.get_by_role("link", name="Blame before this change").first.click()
    expect(page.locator(".blame")).to_contain_text(words)
    expect(page.locator(".marked")).to_have_count(1)


def find_among_owners(page, owner, title):
    page.goto(f"/{owner}")
    page.get_by_role("link", name="All its pull requests").click()
    page.get_by_role("link", name="All", exact=True).click()
    expect(page.get_by_role("link", name=title).first).to_be_visible()
