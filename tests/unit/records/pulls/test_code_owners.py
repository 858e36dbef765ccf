"""Reading ``CODEOWNERS``, matching its patterns, and deciding who must approve."""

import random
import unicodedata

import pytest
from codeowners import CodeOwners

from node.records.pulls.owners import patterns
from node.records.pulls.owners.approvals import Needs, Owners
from node.records.pulls.owners.file import BYTES_MAX, LINES_MAX, PLACES, parse
from node.records.pulls.owners.names import MEMBERS_EXAMINED, OwnerNames
from node.records.pulls.owners.paths import Changed, Finder, OwnersFile, ownership
from node.records.pulls.owners.wording import EVIDENCE_MAX, evidence_of, missing
from node.service.workers.charsets import decode, diff_charset
from tests.support.values.access import access, group, user

WEB = "acme/web"
FILE = "CODEOWNERS"


def needed(text, path, may_be_folder=False):
    """Returns the owners of each line that the path needs, or the number of an unusable line."""
    lines = Finder(FILE, parse(text)).lines_of(Changed(path, may_be_folder))
    return [" ".join(line.owners) or line.number for line in lines]


@pytest.mark.parametrize(
    ("pattern", "owned", "free"),
    [
        ("*", "a x/y/a", ""),
        ("**", "a x/y/a", ""),
        ("logs", "logs logs/a x/logs x/logs/a", "logs2 xlogs/a Logs"),
        ("logs/", "logs/a x/logs/y/a", "logs x/logs"),
        ("/logs", "logs logs/x/a", "x/logs"),
        ("x/logs", "x/logs x/logs/a", "y/x/logs"),
        ("docs/*", "docs/a", "docs docs/x/a y/docs/a"),
        ("docs/**", "docs/a docs/x/a", "docs"),
        ("docs/**/", "docs/a docs/x/a", "docs"),
        ("a/**/b", "a/b a/x/y/b a/x/b/c", "a/xb x/a/b"),
        ("*.j?", "a.js x/.js", "a.j a.json"),
        (r"a\*", "a*", "ab"),
        ("/app/[id]/*.ts", "app/[id]/a.ts", "app/i/a.ts"),
        (r"\[x\]*", "[x]a", "xa"),
        ("/node_modules/@types/", "node_modules/@types/a", "node_modules/a"),
    ],
)
def test_patterns_match_as_on_github(pattern, owned, free):
    for path in owned.split():
        assert needed(f"{pattern} @ann", path) == ["@ann"], path
    for path in free.split():
        assert needed(f"{pattern} @ann", path) == [], path


def test_the_last_line_wins_and_one_without_owners_clears_them():
    text = "* @ann\n/x/ @Bob b@example.org # not @carl\n/x/free"
    assert needed(text, "a") == ["@ann"]
    assert needed(text, "x/a") == ["@bob b@example.org"]
    assert needed(text, "x/free") == []


def test_random_files_give_the_owners_that_an_independent_package_finds():
    rng = random.Random(1)
    names = ["a", "b", "ab", "*", "a*", "*b", "?", "a?*b"]

    def pattern():
        folders = rng.choices([*names, "**"], k=rng.randrange(3))
        return (
            rng.choice(["", "/"]) + "/".join([*folders, rng.choice(names)]) + rng.choice(["", "/"])
        )

    for _ in range(100):
        text = "".join(f"{pattern()} @u{line}\n" for line in range(4))
        other = CodeOwners(text)
        for _ in range(10):
            path = "/".join(rng.choices(["a", "b", "ab", "aab"], k=rng.randrange(1, 5)))
            assert needed(text, path) == [owner for _, owner in other.of(path)], (text, path)


CLEAN = "# Owners\n* @ann\n/café/ @bob @acme/ops\n/my\\ docs/ @carl\n"


@pytest.mark.parametrize(
    "saved",
    [
        CLEAN.encode("utf-8-sig"),
        CLEAN.encode("utf-16"),
        ("\ufeff" + CLEAN).encode("utf-16-be"),
        CLEAN.replace("\n", "\r\n").encode(),
        CLEAN.replace("\n", "\r").encode(),
        CLEAN.replace(" @", "\t@").encode(),
        CLEAN.replace(" @", "\xa0@").encode(),
        CLEAN.replace("\n", " \n  ").encode(),
        CLEAN.replace("\n/", "\n\ufeff/").encode(),
        CLEAN.replace("@bob", "@Bob\u200b").encode(),
        unicodedata.normalize("NFD", CLEAN).encode(),
        CLEAN.encode().replace(b"Owners", b"Propri\xe9taires"),
        CLEAN.encode()[:-1] + b"\x1a",
    ],
)
def test_a_file_as_people_save_it_reads_like_the_clean_one(saved):
    assert parse(decode(saved, diff_charset(saved))) == parse(CLEAN)


def test_a_decomposed_path_has_the_owner_of_the_composed_one():
    assert needed(CLEAN, unicodedata.normalize("NFD", "café/a")) == ["@bob @acme/ops"]


@pytest.mark.parametrize(
    ("line", "covered"),
    [
        ("/prod/ bob", "prod/x/a"),
        ("/prod/* @bob, @carl", "prod/a"),
        ("/prod/ @bob and @carl", "prod/a"),
        ("/prod/@bob", "prod/a"),
        ("*.tf,@bob", "x/a.tf"),
        ("/my docs/ @bob", "my docs/a"),
        ('"/my docs/" @bob', "my docs/a"),
        ("!/prod/", "prod/a"),
        ("*.[ch] @bob", "x/a.c"),
        ("[Pp]rod/ @bob", "prod/a"),
        ("*.{js,ts} @bob", "a.ts"),
        ("./prod/ @bob", "prod/a"),
        ("/prod//x @bob", "prod/x"),
        (r"prod\deploy @bob", "prod/deploy"),
        ("/caf\udce9/ @bob", "café/a"),
        ("/prod/\udca0@bob", "prod/a"),
    ],
)
def test_an_unusable_line_adds_an_admin_to_what_it_may_mean(line, covered):
    text = f"* @ann\n{line}\n"
    assert needed(text, covered) == ["@ann", 2]
    assert needed(text, "other/a") == ["@ann"]
    assert needed(f"{text}* @carl", covered) == ["@carl"]


@pytest.mark.parametrize("line", ["/ @bob", "@bob", "../x @bob", "x" * 2000 + " @bob"])
def test_a_line_whose_meaning_is_unknown_covers_everything(line):
    assert needed(line, "any/path") == [1]


@pytest.mark.parametrize(
    "text",
    ["*\0 \0@\0a\0", "version https://git-lfs.github.com/spec/v1\n", "a\n" * (LINES_MAX + 1)],
    ids=["UTF-16 without a mark", "a pointer", "too many lines"],
)
def test_a_file_that_cannot_be_read_covers_everything(text):
    assert needed(text, "any/path") == [0]


def test_the_last_line_of_a_file_of_the_greatest_size_counts():
    line = "/services/s{:02}/src/mod{:06}/ @carol\n"
    count = BYTES_MAX // len(line.format(0, 0))
    text = "".join(line.format(at % 97, at) for at in range(count))
    path = line.format((count - 1) % 97, count - 1).split()[0].lstrip("/")
    assert needed(text, f"{path}a") == ["@carol"]


def test_a_link_or_a_submodule_needs_the_owners_of_what_it_may_stand_for():
    text = "*.js @ann\n/prod/ @bob\n/deploy/eu/**/*.tf @carl\n**/keys/* @dora"
    assert needed(text, "prod") == []
    assert needed(text, "prod", may_be_folder=True) == ["@bob"]
    assert needed(text, "deploy", may_be_folder=True) == ["@carl"]
    assert needed(text, "x/keys", may_be_folder=True) == ["@dora"]
    assert needed(text, "other", may_be_folder=True) == []


def test_a_file_that_would_replace_the_present_one_needs_its_owner():
    assert needed("/CODEOWNERS @ann", ".github/CODEOWNERS") == ["@ann"]


def test_patterns_that_would_backtrack_take_few_steps(monkeypatch):
    monkeypatch.setattr(patterns, "STEPS_MAX", 50_000)
    assert needed("*a" * 100 + "b @ann", "a" * 250) == []
    assert needed("**/a/" * 50 + "b @ann", "a/" * 90 + "a") == []


def test_a_change_that_needs_too_many_steps_has_no_partial_result(monkeypatch):
    monkeypatch.setattr(patterns, "STEPS_MAX", 100)
    found = ownership(
        [OwnersFile(FILE, parse("* @ann"))], (Changed(f"file{at}") for at in range(100))
    )
    assert found.is_too_large
    assert not found.owned


STATE = access(
    {
        **{name: user(name) for name in ("ada", "bob", "carol", "erin", "rita")},
        "dave": user("dave", email="Dave@example.org"),
        "david": {"kind": "removed", "renamed_to": "dave"},
        "ops": group(dave="read", rita="read"),
        "solo": group(bob="read"),
        "crowd": group(bob="read", **{f"x{at}": "read" for at in range(MEMBERS_EXAMINED)}),
        "acme-sre": group(dave="read") | {"team": {"organization": "acme", "name": "On call"}},
        WEB: {
            "grants": {"ada": "admin", "rita": "read"}
            | dict.fromkeys(("bob", "carol", "dave", "erin"), "write")
        },
    }
)


def approvals(text, approvers, paths=("a",), author="bob"):
    """Erin has pushed to the branch."""
    owners = Owners(STATE, WEB, author, lambda name: name not in (author, "erin"))
    return owners.approvals(
        ownership([OwnersFile(FILE, parse(text))], map(Changed, paths)), approvers
    )


@pytest.mark.parametrize(
    ("owners", "needs", "enough"),
    [
        ("@dave", Needs.OWNER, "dave"),
        ("@david", Needs.OWNER, "dave"),
        ("dave@example.org", Needs.OWNER, "dave"),
        ("@ops", Needs.OWNER, "dave"),
        ("@acme/ops", Needs.OWNER, "dave"),
        ("@acme/on-call", Needs.OWNER, "dave"),
        ("@bob @nobody @dave", Needs.OWNER, "dave"),
        ("@bob", Needs.ANYBODY, "ada carol dave"),
        ("@solo", Needs.ANYBODY, "ada carol dave"),
        ("@nobody", Needs.ADMIN, "ada"),
        ("@other/on-call", Needs.ADMIN, "ada"),
        ("@.. @./..", Needs.ADMIN, "ada"),
        ("@rita", Needs.ADMIN, "ada"),
        ("@erin", Needs.ADMIN, "ada"),
        ("@bob @typo", Needs.ADMIN, "ada"),
        ("@crowd", Needs.ADMIN, "ada"),
        ("dave", Needs.ADMIN, "ada"),
    ],
)
def test_whose_approval_a_path_needs(owners, needs, enough):
    text = f"* {owners}"
    assert [each.needs for each in approvals(text, [])] == [needs]
    sufficient = [name for name in ("ada", "carol", "dave") if approvals(text, [name])[0].approvers]
    assert sufficient == enough.split()


def test_the_only_admin_can_repair_the_file_with_any_approval():
    assert approvals("* dave", ["carol"], author="ada")[0].approvers == ("carol",)


@pytest.mark.parametrize("path", PLACES)
def test_a_file_that_names_no_owner_for_itself_needs_an_admin(path):
    (found,) = approvals("/prod/ @dave", ["carol", "dave", "ada"], [path])
    assert found.approvers == ("ada",)
    assert "no line gives this file an owner" in missing([found])


def test_a_refusal_names_the_way_on_if_no_admin_can_approve():
    owners = Owners(STATE, WEB, "bob", lambda name: name not in ("bob", "ada"))
    lacking = owners.approvals(
        ownership([OwnersFile(FILE, parse("* @ada"))], [Changed("a")]), ["carol"]
    )
    assert not lacking[0].approvers
    assert "push the commits to a new branch" in missing(lacking)


def test_an_unknown_owner_and_a_reader_are_no_writers():
    names = OwnerNames(STATE, WEB)
    found = [list(names.writers(each)) for each in ("@ops", "@rita", "@nobody")]
    assert found == [["dave"], [], []]


def test_the_evidence_is_bounded_and_counts_every_path():
    text = "".join(f"/{at} @dave @x{at}\n" for at in range(150))
    evidence = evidence_of(approvals(text, ["dave"], map(str, range(150))))
    assert len(evidence) == EVIDENCE_MAX
    assert sum(each.path_count for each in evidence) == 150
