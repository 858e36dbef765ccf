"""Each front end offers every field of a protection rule, and other code treats it by its kind."""

import dataclasses
import re
from types import SimpleNamespace

import pytest

from api.github.settings import reviews
from api.web.page_request import templates
from node.cli.backup.restore.omissions import omissions
from node.cli.command.access.rule_options import RuleOptions, option_of
from node.cli.importing.protection import gitquorum
from node.cli.importing.protection.rule import Rule, spelled_out
from node.common.answers.access import ProtectionRule
from node.protocol.features import Feature
from node.records.access.protection.fields import FIELDS, SETTINGS, TRUSTED, Holds, Protection
from node.records.access.records import RecordRefused, RepositoryRecord, check_level
from node.records.access.removals import removed_by

NAMES = {field.name for field in SETTINGS}
IN_FORCE = {"statuses": ["ci"], "approvals": 1}
STRICTER_AND_WEAKER = {
    Holds.PERMITTED: (["ada"], ["ada", "bob"]),
    Holds.EXEMPT: (["ada"], ["ada", "bob"]),
    Holds.TRUSTED: (["ada"], ["ada", "bob"]),
    Holds.CONTEXTS: (["ci", "lint"], ["ci"]),
    Holds.COUNT: (2, 1),
    Holds.FLAG: (True, False),
}
each_setting = pytest.mark.parametrize("field", SETTINGS, ids=lambda field: field.name)


@each_setting
def test_the_command_has_an_option_for_each_field(field):
    value, _ = STRICTER_AND_WEAKER[field.holds]
    parameter = option_of(field).removeprefix("--").replace("-", "_")
    assert RuleOptions(**{parameter: value}).patch(adds=False) == {field.name: value}


@pytest.mark.parametrize("edited", [None, Protection()], ids=["new", "edited"])
def test_the_form_has_a_control_for_each_field(edited):
    req = SimpleNamespace(query=lambda _: "")
    typed = SimpleNamespace(fields={}, at="", why="")
    html = templates().get_template("rule_form.html").module.form(req, typed, "", [], edited)
    assert set(re.findall(r'<(?:input|select) name="(\w+)"', html)) - {"pattern", "add"} == NAMES


def test_githubs_api_has_a_name_for_each_field():
    # Several of GitHub's settings together decide each of these (settings/protection.py).
    translated = {"push", "force", "statuses", "strict", "bypass"}
    unknown_to_github = {"reporters", "approvers"}
    assert {*reviews.NAMES, *translated, *unknown_to_github} == NAMES


def test_the_native_api_describes_each_field():
    assert ProtectionRule.__annotations__.keys() - {"pattern", "owner"} == NAMES


def test_an_import_copies_each_field_except_those_that_name_only_people():
    fields = {field.name for field in dataclasses.fields(Rule)}
    assert fields - {"lists"} == NAMES.difference(TRUSTED)


def test_an_import_knows_each_field_of_another_cluster():
    assert set(gitquorum._Rule.__struct_fields__) - {"pattern", "owner"} == NAMES


def test_the_digests_of_earlier_imports_cover_the_same_fields():
    digested = "approvals approvers bypass force push reporters skip_review statuses strict"
    assert sorted(spelled_out({})) == digested.split()


@each_setting
def test_only_an_edit_that_weakens_a_field_needs_consent(field):
    def needs_consent(old, new):
        record = {"protect": {"HEAD": IN_FORCE | {field.name: old}}}
        removals = removed_by("acme/web", record, {"protect": {"HEAD": {field.name: new}}})
        return any(each.needs_consent for each in removals)

    stricter, weaker = STRICTER_AND_WEAKER[field.holds]
    assert needs_consent(stricter, weaker)
    assert not needs_consent(weaker, stricter)


@each_setting
def test_a_restore_names_the_field_that_it_has_omitted(field):
    value, _ = STRICTER_AND_WEAKER[field.holds]
    saved = {"acme/web": {"protect": {"HEAD": {field.name: value}}}}
    present = {"acme/web": {"protect": {"HEAD": {}}}}
    (line,) = omissions(saved, present, ["acme/web"], accounts=False)
    assert f"was ({field.label}" in line


def test_a_field_of_a_new_level_cannot_be_set_before_it(monkeypatch):
    new = FIELDS["code_owners"]._replace(feature=Feature.MERGE_SETTINGS)
    monkeypatch.setitem(FIELDS, "code_owners", new)
    without = RepositoryRecord(protect={"HEAD": Protection(approvals=1)})
    record = RepositoryRecord(protect={"HEAD": Protection(approvals=1, code_owners=True)})
    check_level(without, 9)
    check_level(record, 10)
    with pytest.raises(RecordRefused, match="a rule with code owners needs cluster level 10"):
        check_level(record, 9)
