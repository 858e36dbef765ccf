"""The plan of an import of people survives editors, and a wrong line is named."""

import pytest

from node.cli.client.errors import CommandError
from node.cli.importing.people.marks import Origin
from node.cli.importing.people.plan_file import Entry, PlanFile
from node.cli.importing.protection.rule import Allowed, Rule

SOURCE = "https://git.example.org/acme"
BOB = Entry(Origin("user", 12), "Bob", "create", "bob")
DEVS = Entry(Origin("team", 12), "Devs", "link", "devs")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "cp1252"])
def test_a_plan_that_was_saved_on_windows_keeps_its_choices_and_comments(tmp_path, encoding):
    path = tmp_path / "plan.txt"
    PlanFile.read(path, SOURCE).add([(BOB, "Büro")])
    edited = path.read_text().replace("create    bob", "LINK\tRobert") + "# checked"
    path.write_text(edited, encoding=encoding, newline="\r\n")

    PlanFile.read(path, SOURCE).add([(DEVS, "")])

    plan = PlanFile.read(path, SOURCE)
    assert list(plan.entries.values()) == [Entry(BOB.origin, "Bob", "link", "robert"), DEVS]
    assert "# checked\n" in plan.text


def test_text_from_the_source_cannot_add_a_line(tmp_path):
    path = tmp_path / "plan.txt"
    line = "\nuser 1 eve link root"
    PlanFile.read(path, SOURCE).add([(Entry(BOB.origin, f"a#{line}", "skip", "a"), f"\r{line}")])
    assert list(PlanFile.read(path, SOURCE).entries) == [BOB.origin]


@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ("user 12 bob create", "line 2: expected five words"),
        ("person 12 bob skip", "line 2: expected org, team or user"),
        ("user bob 12 skip", "line 2: expected the ID"),
        ("user 12 bob add bob", "line 2: expected create, link"),
        ("user 12 bob skip\nuser 12 bob create bob", "line 3: user 12 has two lines"),
    ],
)
def test_a_wrong_line_is_named(tmp_path, lines, problem):
    path = tmp_path / "plan.txt"
    path.write_text(f"source {SOURCE}\n{lines}")
    with pytest.raises(CommandError, match=problem):
        PlanFile.read(path, SOURCE)


@pytest.mark.parametrize("text", ["source https://github.com/acme\n", "Dear diary", "# notes"])
def test_another_file_is_not_taken_for_the_plan(tmp_path, text):
    path = tmp_path / "plan.txt"
    path.write_text(text)
    with pytest.raises(CommandError, match="is not a plan for"):
        PlanFile.read(path, SOURCE)


def test_two_rules_that_name_people_allow_only_those_whom_both_allow():
    one = Rule(approvals=1).naming(push=["bob", "devs"], approvers=["qa"])
    other = Rule(approvals=2).naming(push=["admin", "bob"])
    both = (one & other).stored()
    assert both["push"] == ["bob"]
    assert both["approvers"] == ["qa"]
    assert (one & Rule()) == one
    assert not Rule(push=Allowed.NOBODY, approvals=1).covers(one)
