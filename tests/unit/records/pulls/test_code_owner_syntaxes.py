"""A ``CODEOWNERS`` file from Gitea or GitLab means what it has meant there, or says why not."""

import pytest

from node.records.pulls.owners import patterns
from node.records.pulls.owners.expressions import COUNT_MAX
from node.records.pulls.owners.file import parse
from node.records.pulls.owners.hosts import differences
from node.records.pulls.owners.paths import Changed, Finder, OwnersFile, ownership

ROOT = "CODEOWNERS"
GITEA = ".gitea/CODEOWNERS"
GITLAB = ".gitlab/CODEOWNERS"


def needed(text, path, file, may_be_folder=False):
    """Returns the lists of owners that the path needs, and the numbers of unusable lines."""
    lines = Finder(file, parse(text, file)).lines_of(Changed(path, may_be_folder))
    return {" ".join(line.owners) or line.number for line in lines if not line.is_optional}


@pytest.mark.parametrize("file", [GITEA, ROOT])
@pytest.mark.parametrize(
    ("pattern", "owned", "free"),
    [
        (".*", "a x/y/a", ""),
        ("prod/.*", "prod/a prod/x/a prod/a\nb prod/\udce9", "prod x/prod/a"),
        (r"db/.*\\.sql", "db/a.sql db/x/a.sql", "db/asql db/a.sql~"),
        (r"db/.*\.sql", "db/a.sql db/asql", "a.sql"),
        ("(live|test)/.*", "live/a test/a", "dev/a"),
        ("live/.*|test/.*", "live/a test/a x/test/a", "dev/a"),
        ("!docs/.*", "a x/docs/a", "docs/a"),
        (r"v\\d{2}/.+", "v10/a", "v1/a"),
        (r"my\ docs/.*", "my\x20docs/a", "my/a"),
    ],
)
def test_a_regular_expression_matches_the_whole_path(file, pattern, owned, free):
    text = f"{pattern} @ann # a comment"
    for path in [owned] if "\\ " in pattern else owned.split(" "):
        assert needed(text, path, file) == {"@ann"}, path
    for path in free.split():
        assert needed(text, path, file) == set(), path


def test_every_matching_line_of_gitea_needs_an_owner():
    text = ".* @ann\nprod/.* bob @acme/ops\nprod/a @carl\n*.md @dora\n"
    assert needed(text, "prod/a", GITEA) == {"@ann", "@bob @acme/ops", "@carl"}
    assert needed(text, "x/a.md", GITEA) == {"@ann", "@dora"}
    assert needed("prod/eu/.* @bob", "prod", GITEA, may_be_folder=True) == {"@bob"}


def test_a_guessed_syntax_protects_no_less_than_githubs():
    assert needed("prod/.* @ann\nkeys @bob", "x/keys/a", ROOT) == {"@bob"}


@pytest.mark.parametrize("pattern", [".*", "/.*", r"db/\.*", "index.*", r"a\|b", "app/(shop)/"])
def test_a_glob_that_resembles_a_regular_expression_stays_one(pattern):
    text = f"* @ann\n{pattern} @bob"
    assert not any(line.problem for line in parse(text))
    assert needed(text, "db/a", ROOT) == {"@ann"}


@pytest.mark.parametrize("pattern", ["db/.*", r"db/.*\\.sql", "(db|x)/.*", "^db/a.sql$", ".+"])
def test_a_regular_expression_among_globs_is_unusable(pattern):
    assert needed(f"* @ann\n{pattern} @bob", "db/a.sql", ROOT) == {"@ann", 2}


@pytest.mark.parametrize(
    "line", ["db/(?!x).* @ann", r"db/(a)\\1 @ann", "db/( @ann", "db/.*", "db/(a{999}){999} @ann"]
)
def test_an_unusable_expression_covers_its_folder(line):
    assert needed(f"{line}\n.* @bob", "db/a", GITEA) == {1, "@bob"}
    assert needed(line, "other", GITEA) == set()


def test_only_the_expressions_beyond_the_limit_are_unusable():
    lines = parse("".join(f"d{at}/.* @ann\n" for at in range(COUNT_MAX + 1)), GITEA)
    assert [line.number for line in lines if line.problem] == [COUNT_MAX + 1]


def test_expressions_that_would_backtrack_take_few_steps(monkeypatch):
    monkeypatch.setattr(patterns, "STEPS_MAX", 5000)
    assert needed("(a+)+b @ann\n(a|a)*b @ann\n" + ".*" * 400 + "b @ann", "a" * 250, GITEA) == set()
    changes = [Changed("a" * 250 + str(at)) for at in range(100)]
    assert ownership([OwnersFile(GITEA, parse(".*" * 400 + " @ann", GITEA))], changes).is_too_large


SECTIONS = """\
* @ann
!*.lock
/x.lock @carl
[Docs] @bob
docs/
api/intro.md @carl
!docs
^[Style]
*.css @dora
[Data][2]
/db/ @erin
[docs]
/docs/legal/ @frank
[Keys] @@maintainer
/keys/
"""


@pytest.mark.parametrize("file", [GITLAB, ROOT])
@pytest.mark.parametrize(
    ("path", "owners"),
    [
        ("a", {"@ann"}),
        ("x.lock", set()),
        ("x/docs/a", {"@ann", "@bob"}),
        ("docs/api/intro.md", {"@ann", "@carl"}),
        ("docs/legal/a", {"@ann", "@frank"}),
        ("a.css", {"@ann"}),
        ("db/a", {"@ann", "@erin", 10}),
        ("keys/a", {"@ann", 15}),
    ],
)
def test_each_section_of_gitlab_is_judged_by_itself(file, path, owners):
    assert needed(SECTIONS, path, file) == owners


def test_an_optional_owner_is_found_but_does_not_guard_the_file():
    found = ownership([OwnersFile(GITLAB, parse("^[All]\n* @ann", GITLAB))], [Changed(GITLAB)])
    assert {(each.owners, each.is_optional) for each in found.owned} == {
        (("@ann",), True),
        ((), False),
    }


@pytest.mark.parametrize(
    ("host", "files", "difference"),
    [
        ("gitea", {ROOT: "prod/.* @ann"}, ""),
        ("gitea", {ROOT: "prod/db.tf @ann"}, ""),
        ("gitea", {GITEA: "src/lib.* @ann"}, ""),
        ("gitea", {ROOT: "src/lib.* @ann"}, "move the file to .gitea/"),
        ("gitea", {ROOT: "a @ann\na @bob"}, "move the file to .gitea/"),
        ("gitea", {GITEA: "(?!a).* @ann"}, "line 1"),
        ("gitea", {GITEA: ".* @ann", ".github/CODEOWNERS": ""}, "comes first"),
        ("gitea", {".forgejo/CODEOWNERS": ".* @ann"}, "move it to .gitea/"),
        ("gitlab", {ROOT: "* @ann\n/prod/ @bob\n/free"}, ""),
        ("gitlab", {ROOT: "eu/prod/ @ann"}, "move the file to .gitlab/"),
        ("github", {ROOT: "* @ann"}, ""),
        ("github", {}, ""),
    ],
)
def test_an_import_learns_what_differs_from_the_host(host, files, difference):
    found = differences(host, files)
    assert len(found) == bool(difference)
    assert all(difference in each and "code owners" in each for each in found)
