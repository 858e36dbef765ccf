"""Pages display READMEs, legacy encodings and long files as their authors intended."""

import re

import pytest

from tests.support.in_process.site import site

WEB = "acme/web"
TEXTS = {
    "latin-1": "Die Größe wird geprüft",
    "cp1251": "Проверка остатка на складе",
    "shift_jis": "在庫を確認する",
    "iso2022_jp": "バグを修正する",
    "utf-16": "上 wide text",
}


@pytest.fixture
async def here(tmp_path):
    async with site(tmp_path, access="open") as made:
        yield made


async def html(here, path=""):
    answer = await here.stranger().get(f"/{WEB}{path}")
    assert answer.status == 200
    return answer.body.decode()


async def test_markdown_keeps_its_first_heading_and_its_anchors(here):
    text = (
        "\ufeff# First\r\n[a](#Own) [b](#gone) [c](gone.md) :tada:[^1]\n"
        '## <a name="Own"></a>Setup\n- [x] done\n\n[^1]: Note\n'
    )
    await here.create(WEB, {"README.md": text})
    prose = (await html(here)).partition("<article")[2]
    for wanted in (
        '<h2 id="md-first">First',
        'id="md-own"',
        'id="md-setup"',
        'id="md-fn1"',
        "🎉",
        "☑",
        "Not found: gone.md",
    ):
        assert wanted in prose
    assert re.findall('href="([^"]*)"', prose) == ["#md-own", "#md-fn1", "#md-fnref1"]


async def test_restructured_text_is_rendered_but_cannot_include_files(here, tmp_path):
    local = tmp_path / "local.svg"
    local.write_text("<svg>PRIVATE</svg>")
    blocks = (
        "Title\n=====\nSee Title_, ``x`` and :class:`Y`.",
        ".. code:: python\n\n   import os",
        f".. include:: {local}",
        f".. raw:: html\n   :file: {local}",
        f".. csv-table::\n   :file: {local}",
        f".. image:: {local}\n   :loading: embed",
        ".. raw:: html\n\n   <script>1</script>",
    )
    await here.create(WEB, {"README.rst": "\n\n".join(blocks)})
    prose = (await html(here)).partition("<article")[2]
    for wanted in (
        "Title</h2>",
        'href="#md-title"',
        "<code>x</code>",
        "<code>Y</code>",
        '<span class="k">import</span>',
    ):
        assert wanted in prose
    assert not re.search("PRIVATE|<script|System Message", prose)


@pytest.mark.long
async def test_a_readme_is_found_in_every_supported_location_and_format(here):
    await here.create(WEB)
    for path in (
        "docs/README.md",
        "README.ja.md",
        "README.org",
        "Readme.adoc",
        "README.mkd",
        ".github/README.md",
    ):
        await here.commit(WEB, {path: f"This is {path}"})
        assert f"This is {path}" in await html(here)
    await here.commit(
        WEB, {}, more=b"M 120000 inline .github/README.md\ndata 17\n../docs/README.md\n"
    )
    assert "This is docs/README.md" in await html(here)


async def test_legacy_encodings_are_readable_on_every_page_but_diffs(here):
    await here.create(
        WEB, {codec: f"{text}\nold\nend\n".encode(codec) for codec, text in TEXTS.items()}
    )
    message = "Исправлена ошибка"
    await here.commit(
        WEB,
        {codec: f"{text}\nnew\nend\n".encode(codec) for codec, text in TEXTS.items()},
        message.encode("cp1251"),
    )
    for codec, text in TEXTS.items():
        assert text in await html(here, f"/files/main:{codec}")
        assert re.search(
            f"Work.*{text} {message}.*new Work.*end",
            await here.stranger().reads(f"/{WEB}/blame/main:{codec}"),
        )
        raw = await here.stranger().get(f"/{WEB}/raw/main:{codec}")
        assert text in raw.body.decode(raw.headers["content-type"].partition("charset=")[2])
    for path in ("", "/log", "/refs", "/commit/main"):
        assert message in await html(here, path)


async def test_a_page_names_the_detected_encoding_and_a_diff_shows_the_bytes(here):
    await here.create(WEB, {"legacy": TEXTS["cp1251"].encode("cp1251"), "modern": "Größe"})
    assert "windows-1251" in await html(here, "/files/main:legacy")
    assert "UTF-8" not in await html(here, "/files/main:modern")

    await here.commit(WEB, {"a.py": b"size = 'Gr\xf6\xdfe'\n", "wide": "上 wide".encode("utf-16")})
    diff = await here.stranger().reads(f"/{WEB}/commit/main")
    assert r"Gr\xf6\xdfe" in diff
    assert "上 wide" in diff


async def test_the_front_page_shows_the_tip_commit_even_if_it_changed_no_file(here):
    await here.create(WEB, {"a": "1"})
    assert f"/commit/{await here.commit(WEB, {})}" in await html(here)


@pytest.mark.slow
@pytest.mark.alone  # rendering a page has a time limit
async def test_blame_handles_8000_lines_that_alternate_between_two_commits(here):
    await here.create(WEB, {"a": "".join(f"line {n}\n" for n in range(8000))})
    second = await here.commit(
        WEB, {"a": "".join(f"line {n}{'!' * (n % 2)}\n" for n in range(8000))}
    )
    page = await html(here, "/blame/main:a")
    assert 'id="L8000"' in page
    assert page.count(f"/commit/{second}") == 4000


async def test_control_and_bidi_characters_never_appear_in_pages_or_file_names(here):
    await here.create(WEB)
    await here.commit(
        WEB,
        {"a\u202egnp.exe": b"\0", "README.md": '<img src="README.md" alt="&#x202e;">'},
        branch="b\u202e",
    )
    for path in ("", "/settings", "/refs?q=%E2%80%AE", "/pushes", "/find/b%E2%80%AE:?q=%C2%9B"):
        assert not re.search("[\u202e\x9b]", await html(here, path)), path
    saved = await here.stranger().get(f"/{WEB}/raw/b%E2%80%AE:a%E2%80%AEgnp.exe")
    assert saved.headers["content-disposition"].endswith("''a_gnp.exe")


async def test_every_file_of_a_large_diff_can_be_reached(here):
    first = await here.create(WEB, {"a": "1"})
    await here.commit(WEB, {f"deps/{n}": "1" for n in range(1000)} | {"login": "the last line"})
    for path in ("/commit/main", f"/compare/{first}...main"):
        assert 'href="?w=1&amp;page=2">Next files' in await html(here, f"{path}?w=1")
        last_page = await html(here, f"{path}?page=2")
        assert re.findall(r'id="file-(\d+)"', last_page) == ["1001"]
        assert "Next files" not in last_page
    file = await html(here, "/commit/main?file=1001")
    assert "the last line" in file
    assert 'href="?page=2">All files' in file
    assert "no more files" in await here.stranger().reads(f"/{WEB}/commit/main?page=3", 404)
