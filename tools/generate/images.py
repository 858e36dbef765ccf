"""Makes the screenshots in docs/images/ again, from a cluster that it starts. Its repositories are
made up.

The times of pushes are real, so run it on a quiet machine.

sudo apt-get install chromium-headless-shell fonts-inter fonts-dejavu-core pngquant
make generate-images

With "python -m tools.generate.images review", it makes only the picture of a review.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from playwright.sync_api import Page

from tests.browser.chromium import CHROMIUM, chromium, tab
from tests.support.cluster.lab import Lab, lab
from tests.support.cluster.people import History, Person, edit
from tests.support.waiting import wait
from tools.generate.pages import ROOT

IMAGES = ROOT / "docs" / "images"
BYTES_MAX = 100_000
WIDTH = 1184
HEIGHT = 760
SCALE = 1.5

WIRE = "acme/wire"
ABOUT = {
    "acme/handbook": "How we work",
    "acme/deploy": "What runs where",
    "bob/tools": "Scripts that save a minute",
    "acme/api": "Orders, prices and stock",
    "acme/web": "The shop's front end",
    WIRE: "Reads and writes Git's wire format",
}

README = """# wire
Git speaks in *pkt-lines*: four digits for the length, then the bytes. \
This library reads and writes them.
[The format](docs/format.md) has the details.

```python
from wire import pkt

assert pkt(b"hello") == b"0009hello"  # the length counts itself
```
"""
TEST = """from wire import pkt


def test_the_length_counts_itself():
    assert pkt(b"hello") == b"0009hello"
"""
PRICES = """def total(items):
    return sum(item.price * item.count for item in items)
"""
DISCOUNT = """

def discounted(price, percent):
    return price - price * percent // 100
"""

# Linux's own choice for system-ui is often DejaVu Sans, which is wider than what most readers will
# see.
FONTS = """<fontconfig>
<alias binding="strong"><family>system-ui</family><prefer><family>Inter</family></prefer></alias>
<alias binding="strong"><family>sans</family><prefer><family>Inter</family></prefer></alias>
<include>/etc/fonts/fonts.conf</include>
<match target="font"><edit name="rgba"><const>none</const></edit></match></fontconfig>"""


def history() -> History:
    """Its code is this project's ``pkt.py``."""
    code = (ROOT / "api" / "git" / "pkt.py").read_text()
    made = History()
    last = (
        "Name the flush packet as git's documents do\n\n"
        "END_PKT could be taken for the end of a response."
    )
    for hours, by, message, files in (
        (2000, "Alice", "Begin", {"pyproject.toml": "", "README.md": "# wire\n"}),
        (
            900,
            "Alice",
            "Parse pkt-lines in one place",
            {"src/pkt.py": code.replace("FLUSH_PKT", "END_PKT")},
        ),
        (500, "Carol", "Require Python 3.11", {"pyproject.toml": 'requires-python = ">=3.11"\n'}),
        (
            130,
            "Bob",
            "Say what a pkt-line is",
            {"docs/format.md": "# The format\nA pkt-line begins with its length.\n"},
        ),
        (50, "Carol", "Show an example", {"README.md": README}),
        (3, "Bob", "Test that the length counts itself", {"tests/test_pkt.py": TEST}),
        (0.2, "Alice", last, {"src/pkt.py": code}),
    ):
        made.commit(message, files, at=int(time.time() - 3600 * hours), by=by)
    return made


def fill(cluster: Lab, work: Path) -> tuple[Person, Person, str]:
    """Creates the accounts, the repositories, and a pull request that waits for the admin.
    Returns that admin, a colleague and the ID of a push."""
    alice = Person.add(cluster, "alice", admin=True)
    bob = Person.add(cluster, "bob")
    edit(cluster, {"acme": {"kind": "group", "members": {"alice": "admin", "bob": "write"}}})
    for name, about in ABOUT.items():
        edit(cluster, {cluster.create(name): {"about": about, "public": name == "acme/handbook"}})
    for name in ABOUT:
        bob.push(work, name, "main~2:refs/heads/main")
    bob.push(work, WIRE, "main~1:refs/heads/main")
    bob.push(work, "acme/api", "main:refs/heads/tests")
    bob.call("POST", "acme/api/pulls", {"title": "Add tests", "head": "tests", "base": "main"})
    bob.call("POST", "acme/api/pulls/1/requested_reviewers", {"reviewers": ["alice"]})
    return alice, bob, alice.push(work, WIRE).transaction


def take(page: Page, name: str, path: str, until: str = "") -> None:
    """Saves a screenshot of the page, with as many colors as fit in ``BYTES_MAX``.
    It ends below the element ``until``, or else at ``HEIGHT``."""
    page.emulate_media(color_scheme="light")
    assert page.goto(path).ok, path
    page.locator("#count").wait_for()
    height = min(
        HEIGHT, page.evaluate("document.querySelector('main').getBoundingClientRect().bottom")
    )
    if until:
        height = page.locator(until).evaluate("(it) => it.getBoundingClientRect().bottom") + 16
    clip = {"x": 0, "y": 0, "width": WIDTH, "height": height}
    whole = page.screenshot(clip=clip, full_page=True)
    for colours in ("256", "128", "64", "32"):
        small = subprocess.run(
            ["pngquant", "--nofs", "--strip", colours, "-"],
            input=whole,
            capture_output=True,
            check=True,
        ).stdout
        if len(small) < BYTES_MAX:
            (IMAGES / f"{name}.png").write_bytes(small)
            sys.stdout.write(f"docs/images/{name}.png: {len(small):,} bytes\n")
            return
    sys.exit(f"{name}.png is larger than {BYTES_MAX:,} bytes, also with {colours} colours")


def take_all(page: Page, cluster: Lab, work: Path, bob: Person, push: str) -> None:
    take(page, "repository", f"/{WIRE}")
    take(page, "push", f"/-/push/{push}")
    cluster.kill(3)
    wait(
        lambda: page.goto("/-/cluster") and "2 of 3" in page.inner_text("main"),
        60,
        "node-3 is missed",
        0.5,
    )
    bob.push(work, "acme/web")
    take(page, "cluster", "/-/cluster")


def take_review(page: Page, cluster: Lab, folder: Path, alice: Person, bob: Person) -> None:
    name = "acme/cart"
    made = History()
    made.commit("Add up a cart", {"prices.py": PRICES}, by="Alice")
    made.commit("Add discounts", {"prices.py": PRICES + DISCOUNT}, branch="sale", onto=1, by="Bob")
    bob.push(made.write(folder), cluster.create(name))
    rule = {"approvals": 1, "statuses": ["ci/test"]}
    edit(cluster, {name: {"protect": {"refs/heads/main": rule}}})

    proposal = {"title": "Add discounts", "body": "The spring sale needs them."}
    bob.call("POST", f"{name}/pulls", proposal | {"head": "sale", "base": "main"})
    status = {"context": "ci/test", "state": "success", "description": "412 tests passed"}
    bob.call("POST", f"{name}/statuses/sale", status)
    remark = {"path": "prices.py", "line": 6, "body": "Is a fraction of a cent rounded down?"}
    alice.call("POST", f"{name}/pulls/1/reviews", {"event": "COMMENT", "comments": [remark]})
    (thread,) = bob.call("GET", f"{name}/pulls/1/comments")
    reply = {"body": "Yes, `//` rounds the discount down."}
    bob.call("POST", f"{name}/pulls/1/comments/{thread['id']}/replies", reply)
    alice.call("POST", f"{name}/pulls/1/reviews", {"event": "APPROVE"})
    take(page, "review", f"/{name}/pull/1", until="#merge")


def main() -> None:
    if not (
        CHROMIUM and shutil.which("pngquant") and subprocess.check_output(["fc-list", "Inter"])
    ):
        sys.exit(f"Something is not installed.\n\n{__doc__}")
    IMAGES.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, lab(access="tokens") as cluster:
        work = history().write(Path(folder) / "work")
        alice, bob, push = fill(cluster, work)
        fonts = Path(folder) / "fonts.conf"
        fonts.write_text(FONTS)
        view = {
            "viewport": {"width": WIDTH, "height": HEIGHT},
            "device_scale_factor": SCALE,
            "reduced_motion": "reduce",
        }
        with (
            chromium({**os.environ, "FONTCONFIG_FILE": str(fonts)}) as browser,
            tab(browser, cluster.node(1).url, alice.cookie(), **view) as page,
        ):
            if sys.argv[1:] != ["review"]:
                take_all(page, cluster, work, bob, push)
            take_review(page, cluster, Path(folder) / "cart", alice, bob)


if __name__ == "__main__":
    main()
