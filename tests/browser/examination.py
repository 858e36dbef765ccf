"""Checks that the page in a tab passes axe's rules, never scrolls sideways, and works by
keyboard."""

from collections.abc import Sequence

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import Page

ALL_RULES = {"rules": {"target-size": {"enabled": True}}}
COLOURS = {"runOnly": ["color-contrast", "link-in-text-block"]}
VIEWS = (
    (1280, "light", ALL_RULES),
    (1280, "dark", COLOURS),
    (320, "dark", ALL_RULES),
    (320, "light", COLOURS),
)
"""The themes differ only in colour, so at each width the second theme needs only the colour
checks."""
TWO_VIEWS = VIEWS[::2]
"""Both widths and both themes, but not every combination."""

AXE = """async (options) => (await axe.run({...options, preload: false, \
resultTypes: ["violations"]})).violations.map(
    (rule) => `${rule.id}: ${rule.nodes[0].html.slice(0, 150)} ${rule.nodes[0].failureSummary}`)"""
UNREACHED = """[...unreached].filter((each) => each.isConnected).map(
    (each) => `Tab does not reach or show ${each.outerHTML.slice(0, 150)}`)"""
SIDEWAYS = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
SQUEEZED = """[...document.querySelectorAll("td")].filter((each) => {
    const range = new Range();
    range.selectNodeContents(each);
    const {width, height} = range.getBoundingClientRect();
    return width < 60 && height > 80;
}).map((each) => `a few letters to a line: ${each.outerHTML.slice(0, 150)}`)"""

# Line numbers are excluded, since a thousand tab stops would make other controls hard to reach. The
# "l" key selects lines, and the arrow keys reach the buttons that comment on them, and the other
# radio buttons of a group.
# The cluster page must not refresh itself between the count and the last press of Tab.
CONTROLS = """() => {
    const refreshed = document.getElementById("now");
    if (refreshed) refreshed.replaceWith = () => {};
    const controls = [...document.querySelectorAll("a[href]:not([data-n]), button:not([name=at]), \
input:not([type=radio]:not(:checked)), select, textarea, summary")];
    window.unreached = new Set(controls.filter((each) => each.checkVisibility() && !each.disabled));
    unreached.delete(document.activeElement);
    document.addEventListener("focusin", ({target}) => {
        if (getComputedStyle(target).outlineStyle !== "none") unreached.delete(target);
    });
    const withinDates = 3 * document.querySelectorAll("[type=date]").length; \
 // month, day, year and the picker are four stops
    return unreached.size + withinDates + document.querySelectorAll("[tabindex='0']").length;
}"""


def examine(page: Page, views: Sequence[tuple[int, str, object]] = TWO_VIEWS) -> None:
    for _ in range(page.evaluate(CONTROLS) + 2):
        page.keyboard.press("Tab")
    found = page.evaluate(UNREACHED)
    page.evaluate(
        "document.activeElement.blur(); scrollTo(0, 0); "
        "getSelection().selectAllChildren(document.body)"
    )
    # The page does not refresh itself during the checks, because text is selected.
    page.evaluate(AXE_SCRIPT)
    for width, scheme, options in views:
        page.set_viewport_size({"width": width, "height": 800})
        page.emulate_media(color_scheme=scheme)
        found += [f"{width} px, {scheme}: {each}" for each in page.evaluate(AXE, options)]
        found += [f"{width} px: {each}" for each in page.evaluate(SQUEEZED)]
        sideways = page.evaluate(SIDEWAYS)
        if sideways:
            found.append(f"{width} px: the page scrolls sideways by {sideways} px")
    assert not found, "\n".join(found)
