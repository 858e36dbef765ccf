"""Petra and Rolf take a real change through two rounds, with everything that a review has.

``change.bundle`` has 15 files of this project's history: ``main``, the commit ``topic`` that
changes them, and the later commit ``second``. The story adds an image.
"""

import random
import struct
import zlib
from dataclasses import dataclass
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.browser import writing_steps
from tests.support.cluster.harness import Work, git
from tests.support.cluster.people import Person, edit

REPOSITORY = "petra/workers"
PULL = f"/{REPOSITORY}/pull/1"
FILES = f"{PULL}/files"
GIT = "node/workers/git.py"
README = "node/workers/readme.py"
WORKER = "node/workers/worker.py"
TEMPLATE = ".github/pull_request_template.md"
QUESTION = "## How can this change be undone?"

CELLS = """(file) => [...file.querySelectorAll("[data-path] [data-o], .gap")].map((each) => ({
    old: Number(each.dataset.o ?? 0),
    new: Number(each.dataset.n ?? 0),
    gap: each.dataset.gap?.split(".").map(Number),
    hasTwin: Boolean(each.previousElementSibling?.matches(".twin")),
    text: each.textContent.slice(0, -1),
}))"""
IS_DIRECTLY_BELOW = """(remark, id) => {
    const line = document.getElementById(id).getBoundingClientRect();
    const distance = remark.getBoundingClientRect().top - line.bottom;
    return distance >= 0 && distance < 20;
}"""


@dataclass
class Story:
    petra: Person
    rolf: Person
    work: Work
    author: Page
    reviewer: Page
    examine: object
    """Checks the state of a page."""

    def file(self, path):
        return self.reviewer.locator(f'.change[data-file="{path}"]')

    def press(self, name, role="button", within=None):
        with self.reviewer.expect_navigation():
            (within or self.reviewer).get_by_role(role, name=name, exact=True).click()

    def push(self, *words):
        self.petra.push(self.work.path, REPOSITORY, *words)

    def commit(self, message, path, content):
        (self.work.path / path).parent.mkdir(exist_ok=True)
        (self.work.path / path).write_bytes(content)
        self.work.git("add", path)
        self.work.git("commit", "--quiet", "-m", message)

    def check_lines(self, path):
        """Each line of both files is either shown, with its number, or in exactly one gap."""
        cells = self.file(path).evaluate(CELLS)
        for at, (side, rev) in enumerate((("old", "main"), ("new", "topic"))):
            texts = self.work.git("show", f"{rev}:{path}").out.splitlines()
            numbers = []
            for cell in cells:
                if gap := cell.get("gap"):
                    numbers += range(gap[at], gap[at] + gap[2])
                elif cell[side] and not (side == "old" and cell["hasTwin"]):
                    numbers.append(cell[side])
                    assert cell["text"] == texts[cell[side] - 1]
            assert numbers == list(range(1, len(texts) + 1))

    def comment(self, path, line, text):
        button = self.file(path).get_by_role("button", name=f"Comment on {line}", exact=True)
        button.click()
        self.reviewer.keyboard.type(text)
        draft = self.reviewer.locator(".draft:focus-within")
        assert draft.evaluate(IS_DIRECTLY_BELOW, f"f{button.get_attribute('value')}")


def prepare(cluster, folder):
    """Returns the author, the reviewer, and the author's clone."""
    petra, rolf = (Person.add(cluster, name) for name in ("petra", "rolf"))
    cluster.create(REPOSITORY)
    edit(cluster, {REPOSITORY: {"grants": {"rolf": "write"}}})
    bundle = Path(__file__).with_name("change.bundle")
    git("clone", "--quiet", "--branch=main", str(bundle), "work", cwd=folder)
    return petra, rolf, Work(folder / "work")


def tell(story):
    """In Firefox, only the tab in front has the focus."""
    story.author.bring_to_front()
    _petra_proposes(story)
    story.reviewer.bring_to_front()
    _rolf_finds_his_way(story)
    _rolf_expands_and_comments(story)
    _rolf_suggests(story)
    _rolf_steps_through_the_commits(story)
    _rolf_marks_files_and_objects(story)
    story.author.bring_to_front()
    _petra_rebases_and_goes_on(story)
    story.reviewer.bring_to_front()
    _rolf_reads_what_is_new_and_approves(story)
    story.author.bring_to_front()
    _petra_follows_the_history(story)


def _png(colour):
    def chunk(body):
        return struct.pack(">I", len(body) - 4) + body + struct.pack(">I", zlib.crc32(body))

    header = b"IHDR" + struct.pack(">IIBBBBB", 64, 32, 8, 2, 0, 0, 0)
    pixels = b"IDAT" + zlib.compress((b"\0" + bytes(colour) * 64) * 32)
    return b"\x89PNG\r\n\x1a\n" + b"".join(map(chunk, (header, pixels, b"IEND")))


def _petra_proposes(story):
    story.commit("Add a template", TEMPLATE, QUESTION.encode())
    story.commit("Add a logo", "logo.png", _png((200, 0, 0)))
    story.work.git("switch", "--quiet", "-c", "topic")
    story.work.git("cherry-pick", "origin/topic")
    story.commit("Make the logo blue", "logo.png", _png((0, 0, 200)))
    story.push("main", "topic")
    story.author.goto(f"/{REPOSITORY}/pull/new/topic")
    writing_steps.open_with_reviewer(story.author, "rolf", QUESTION)


def _rolf_finds_his_way(story):
    page = story.reviewer
    page.goto(FILES)
    for image in page.locator(".pictures img").all():
        expect(image).to_have_js_property("naturalWidth", 64)
    expect(page.locator(".pictures img")).to_have_count(2)

    for key in "jjj":
        page.keyboard.press(key)
    expect(page.locator(".tree [aria-current]")).to_have_text("git.py")
    page.evaluate("scrollBy(0, 3000)")
    for stays in (story.file(GIT).locator(".path"), page.locator("#finish"), page.locator(".tree")):
        expect(stays).to_be_in_viewport()

    story.file(GIT).get_by_role("link", name="Moved to processes.py").click()
    expect(page.locator("ins.shifted:target")).to_be_in_viewport()

    page.keyboard.press("f")
    page.keyboard.type("OBJECTS/")
    expect(page.locator(".change:visible")).to_have_count(3)
    expect(page.locator(".tree a:visible")).to_have_count(3)
    expect(page.locator("#unshown")).to_contain_text("13 of the files")
    story.examine(page)
    page.get_by_label("Filter the files").fill("")


def _rolf_expands_and_comments(story):
    page = story.reviewer
    chance = random.Random(1)
    for layout in ("Unified", "Side by side"):
        page.goto(FILES)
        story.press(layout, "link")
        for _ in range(4):
            lines = story.file(GIT).locator("[data-n]").count()
            chance.choice(story.file(GIT).locator(".gap button").all()).click()
            expect(story.file(GIT).locator("[data-n]")).not_to_have_count(lines)
            story.check_lines(GIT)

    story.file(README).get_by_role("button", name="Expand all").click()
    expect(story.file(README).locator(".gap")).to_have_count(0)
    story.check_lines(README)
    story.comment(README, "line 20", "This unchanged line matters too.")
    story.comment(README, "removed line 81", "Was a list ever needed?")

    # The layout is remembered, and a draft brings its line along.
    page.goto(FILES)
    expect(page.locator(".layouts [aria-current]")).to_have_text("Side by side")
    expect(story.file(README).locator(".draft")).to_have_count(2)
    expect(page.locator(".tree a", has_text="readme.py").locator("b")).to_have_text("2")
    story.check_lines(README)

    def lefts():
        lines = story.file(README).locator("del, ins").all()
        return {line.bounding_box()["x"] for line in lines}

    assert len(lefts()) == 2
    page.set_viewport_size({"width": 390, "height": 800})
    assert len(lefts()) == 1
    expect(page.locator(".twin:visible")).to_have_count(0)


def _rolf_suggests(story):
    page = story.reviewer
    page.set_viewport_size({"width": 1280, "height": 800})
    writing_steps.suggest(page, WORKER, 32, 35, "kept", "idle")
    writing_steps.suggest(page, WORKER, 92, 94, "readable", "ready", drags=False)
    story.examine(page)
    page.locator("#finish").focus()


def _rolf_steps_through_the_commits(story):
    page = story.reviewer
    with page.expect_navigation():
        page.keyboard.press("]")
    expect(page.locator(".step")).to_contain_text("Starting git took longer")
    story.comment(WORKER, "line 66", "One for each worker?")
    story.press("Next commit", "link")
    expect(page.locator(".change")).to_have_count(1)
    page.get_by_text("Commit 2 of 2").click()
    story.examine(page)


def _rolf_marks_files_and_objects(story):
    page = story.reviewer
    page.goto(FILES)
    page.locator(".tree a").first.click()
    for _ in range(16):
        page.keyboard.press("v")
    expect(page.locator(".progress")).to_contain_text("16 of 16 viewed")
    expect(page.locator(".change > details[open]")).to_have_count(0)
    expect(page.locator("#diff")).not_to_have_attribute("data-saving", "true")

    page.keyboard.press("r")
    page.keyboard.type("A few questions.")
    expect(page.locator("#review")).to_be_in_viewport()
    expect(page.locator("#finish")).to_have_text("Finish your review (5)")
    story.examine(page)
    story.press("Request changes")
    comments = story.petra.call("GET", f"{REPOSITORY}/pulls/1/comments")
    places = {(each["path"], each["side"], each["start_line"], each["line"]) for each in comments}
    assert places == {
        (README, "RIGHT", None, 20),
        (README, "LEFT", None, 81),
        (WORKER, "RIGHT", 32, 35),
        (WORKER, "RIGHT", None, 66),
        (WORKER, "RIGHT", 92, 94),
    }


def _petra_rebases_and_goes_on(story):
    page = story.author
    page.goto(FILES)
    expect(page.locator(".progress")).to_contain_text("0 of 16 viewed")
    for words in ("unchanged line matters", "Was a list ever needed", "How about this?"):
        page.keyboard.press("n")
        expect(page.locator(".thread:focus-within")).to_contain_text(words)
        expect(page.locator(".thread:focus-within")).to_be_in_viewport()
    expect(page.locator(".chosen")).to_have_count(4)
    page.keyboard.press("p")
    expect(page.locator(".thread:focus-within")).to_contain_text("Was a list ever needed")

    writing_steps.apply_suggestions(page)

    work = story.work
    url = story.petra.cluster.node(1).url.replace("://", f"://petra:{story.petra.token}@")
    work.git("pull", "--quiet", f"{url}/{REPOSITORY}.git", "topic")
    assert "    if idle is not None:" in (work.path / WORKER).read_text()
    work.git("switch", "--quiet", "main")
    story.commit("Add a notice", README, b"# A notice\n" + (work.path / README).read_bytes())
    work.git("rebase", "--quiet", "main", "topic")
    work.git("cherry-pick", "origin/second")
    story.push("main", "+topic")


def _rolf_reads_what_is_new_and_approves(story):
    page = story.reviewer
    page.goto(FILES)
    expect(page.locator(".progress")).to_contain_text("12 of 16 viewed")
    unviewed = page.locator(".tree a:not(.viewed) bdi")
    expect(page.get_by_text("changed since you viewed it")).to_have_count(4)
    expect(unviewed).to_have_text(["git.py", "commits.py", "lookup.py", "worker.py"])
    story.press("Show the changes since your review", "link")
    expect(page.locator(".change")).to_have_count(4)
    story.examine(page)
    page.get_by_role("link", name="Review changes").click()
    story.press("Approve")
    reviews = story.petra.call("GET", f"{REPOSITORY}/pulls/1/reviews")
    assert [each["state"] for each in reviews] == ["CHANGES_REQUESTED", "APPROVED"]


def _petra_follows_the_history(story):
    page = story.author
    story.push("topic:refs/heads/later")
    later = {"title": "Go on", "body": "It follows #1.", "head": "later", "base": "main"}
    story.petra.call("POST", f"{REPOSITORY}/pulls", later)
    page.goto(PULL)
    expect(page.locator(f'main a.reference[href="/{REPOSITORY}/pull/2"]')).to_be_visible()

    page.goto(f"/{REPOSITORY}/blame/topic:{WORKER}")
    writing_steps.blame_before(page, "Git(job.folder")
    writing_steps.find_among_owners(page, "petra", "Go on")
    page.goto(f"/{REPOSITORY}/blob/main/{TEMPLATE}?plain=1#L1")
    expect(page.locator(".marked")).to_have_text(QUESTION)
