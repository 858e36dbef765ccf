"""Syntax highlighting in diffs, together with the highlighting of changed words."""

from pathlib import Path

import pytest

from node.service.workers.git import Git
from node.service.workers.html import highlighting
from node.service.workers.html.diffs import rendering, syntax
from node.service.workers.html.diffs.changes import Changes, ShownFile
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.html.rows import CR_MARKER
from tests.support.in_process.git_node import git


def diff_of(folder: Path, *versions: dict[str, str], spaces: bool = False) -> Changes:
    script = ""
    for files in versions:
        script += "commit refs/heads/main\ncommitter A <a@b> 1 +0000\ndata 0\ndeleteall\n"
        script += "".join(
            f"M 644 inline {name}\ndata {len(text.encode())}\n{text}\n"
            for name, text in files.items()
        )
    git("init", "--quiet", "--bare", str(folder))
    git("fast-import", "--quiet", cwd=folder, stdin=script.encode())
    return rendering.between(Git(str(folder)), Choices(ignore_spaces=spaces), "main~", "main")


def lines_of(file: ShownFile) -> list[str]:
    return [f"{line.sign}{line.html}" for line in file.lines if line.sign != "@"]


def test_a_changed_word_inside_a_string_has_both_highlights(tmp_path: Path) -> None:
    (file,) = diff_of(
        tmp_path,
        {"a.py": "pass\nreturn '<a> old'\n"},
        {"a.py": "pass\r\nreturn '<a> new'"},
        spaces=True,
    ).shown
    start = '<span class="k">return</span> <span class="s">&#39;&lt;a&gt; </span>'
    assert lines_of(file) == [
        f' <span class="k">pass</span>{CR_MARKER}',
        f'-{start}<mark><span class="s">old</span></mark><span class="s">&#39;</span>',
        f'+{start}<mark><span class="s">new</span></mark><span class="s">&#39;</span>',
    ]


def test_a_hunk_that_begins_inside_a_comment_is_highlighted_as_in_the_whole_file(
    tmp_path: Path,
) -> None:
    head = "/*\n" + "if only\n" * 9 + "*/\n"
    (file,) = diff_of(tmp_path, {"a.c": head}, {"a.c": head + "int\n"}).shown
    comment = ' <span class="c">{}</span>'.format
    assert lines_of(file) == [
        comment("if only"),
        comment("if only"),
        comment("*/"),
        '+<span class="k">int</span>',
    ]


@pytest.mark.parametrize(
    ("name", "opening", "closing"), [("a.c", "/*", "*/"), ("a.py", 'x = """', '"""')]
)
def test_the_hunks_of_a_large_diff_get_the_same_colours(
    tmp_path, monkeypatch, name, opening, closing
):
    def version(word):
        prose = "if only\n\n" * 20
        code = "return 1;\n" * 20
        return {name: f"{opening}\n{prose}{word}\n{prose}{closing}\n{word}\n{code}{word}\n"}

    (exact,) = diff_of(tmp_path / "exact", version("if"), version("else")).shown
    monkeypatch.setattr(syntax, "EXACT_LINES_MAX", 0)
    (by_hunk,) = diff_of(tmp_path / "by-hunk", version("if"), version("else")).shown
    assert lines_of(by_hunk) == lines_of(exact)
    assert '+<span class="k">else</span>' in lines_of(by_hunk)


def test_each_side_of_a_renamed_file_has_its_own_language(tmp_path: Path) -> None:
    same = "x\n" * 50
    (file,) = diff_of(tmp_path, {"a.unknown": same + "pass\n"}, {"a.py": same + "return\n"}).shown
    assert lines_of(file)[-2:] == ["-pass", '+<span class="k">return</span>']


def test_a_file_above_the_size_limit_stays_plain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(syntax, "COLOURED_LENGTH_MAX", 5)
    diff = diff_of(tmp_path, {}, {"a.py": "return\n", "b.py": "pass\n"})
    assert [*map(lines_of, diff.shown)] == [["+return"], ['+<span class="k">pass</span>']]
    assert diff.hurried is False


def test_files_stay_plain_once_the_time_has_run_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def line_tokens(text, name, count):
        while name == "b.py":
            pass
        return [[("k", text.strip())]]

    monkeypatch.setattr(syntax, "line_tokens", line_tokens)
    monkeypatch.setattr(highlighting, "_ALARMS", [(*highlighting._ALARMS[0][:2], 0.2)])
    diff = diff_of(tmp_path, {}, {"a.py": "pass\n", "b.py": "break\n", "c.py": "return\n"})
    assert [*map(lines_of, diff.shown)] == [
        ['+<span class="k">pass</span>'],
        ["+break"],
        ["+return"],
    ]
    assert diff.hurried is True
