"""Tests the color contrast, the length of the stylesheet and the script, and the download size of a
first visit."""

import re
from itertools import product
from pathlib import Path

import pytest

from api.web.static import FOLDER
from tests.support.in_process.site import site

STYLE = (FOLDER / "page.css").read_text()
TEXTS = ("ink", "quiet", "accent", "good", "warn", "bad", "keyword", "string")
GROUNDS = ("paper", "raised", "added", "removed", "marked")


def luminance(colour: str) -> float:
    """Returns the relative luminance as defined by WCAG."""
    parts = (byte / 255 for byte in bytes.fromhex(colour))
    red, green, blue = (
        part / 12.92 if part <= 0.04045 else ((part + 0.055) / 1.055) ** 2.4 for part in parts
    )
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def contrast(one: str, other: str) -> float:
    dark, light = sorted(map(luminance, (one, other)))
    return (light + 0.05) / (dark + 0.05)


def test_contrast_is_computed_as_in_wcag() -> None:
    assert round(contrast("000000", "ffffff"), 2) == 21
    assert round(contrast("ffffff", "767676"), 2) == 4.54


@pytest.mark.parametrize("scheme", [0, 1], ids=["light", "dark"])
def test_text_placeholders_and_form_fields_have_enough_contrast(scheme: int) -> None:
    colours = dict(
        re.findall(r"--(\w+): #(\w{6});", re.findall(r":root \{(.*?)\}", STYLE, re.DOTALL)[scheme])
    )
    assert set(colours) == {*TEXTS, *GROUNDS, "came", "went", "found", "line", "field", "hint"}
    least = {
        **dict.fromkeys(product(TEXTS, GROUNDS), 5),
        ("ink", "came"): 5,
        ("ink", "went"): 5,
        ("ink", "found"): 5,
        ("ink", "line"): 5,
        ("hint", "paper"): 4.5,
        ("field", "paper"): 3,
    }
    found = {pair: contrast(*map(colours.get, pair)) for pair in least}
    assert not {pair: ratio for pair, ratio in found.items() if ratio < least[pair]}


def test_no_css_rule_hard_codes_a_color() -> None:
    assert not re.findall(
        r"(?:#[0-9a-f]{3,8}\b|rgba?\(|hsla?\()[^{}]*\}", re.sub(r"--\w+: #\w{6};", "", STYLE)
    )


@pytest.mark.parametrize(("name", "most"), [("page.css", 500), ("page.js", 300)])
def test_the_stylesheet_and_the_script_stay_short(name: str, most: int) -> None:
    assert len((FOLDER / name).read_text().splitlines()) <= most


async def test_a_first_visit_downloads_at_most_40_kb(tmp_path: Path) -> None:
    """The size is measured on a front page that shows this project's README."""
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        readme = re.sub(
            r"!\[.*?\]\(.*?\)|<img.*?>", "", (FOLDER.parents[2] / "README.md").read_text()
        )
        await here.create(
            "ada/web",
            {"README.md": readme, **{f"folder-{number}/file": "" for number in range(20)}},
        )
        loaded = re.findall(
            r'<(?:link [^>]*href|\w+ [^>]*src)="([^"]*)"', (await ada.get("/ada/web")).body.decode()
        )
        answers = [await ada.get(path, Accept_Encoding="gzip") for path in ("/ada/web", *loaded)]
    assert sorted(path.rpartition("/")[2] for path in loaded) == [
        "drafts.js",
        "icon.svg",
        "page.css",
        "page.js",
    ]
    assert not re.search(r"@import|url\(", STYLE)
    assert {answer.status for answer in answers} == {200}
    assert sum(len(answer.body) for answer in answers) <= 40_000
