"""Keeping permissions in a file. An import changes exactly what its preview has listed."""

import json

from tests.stateful.rights import commands
from tests.stateful.rights.edits import Edit, perform, preview
from tests.stateful.rights.model import OPERATOR, ROLES
from tests.stateful.rights.rules import owners, rule
from tests.stateful.scenario import NoEffect


@rule(2)
def export_edit_and_import(s):
    records = s.cluster.must("access", "export").json
    model = s.model
    file = s.cluster.folder / "access.json"
    repository, group, account = (
        model.name_of(each) for each in (s.repository(), s.group(), s.account())
    )
    edits = []
    for record, field, command in (
        (repository, "grants", commands.grant),
        (group, "grants", commands.grant),
        (group, "members", commands.set_member),
    ):
        roles = records.setdefault(record, {}).setdefault(field, {})
        role = s.pick((*ROLES, "none"))
        for name in model.names_of(model.names[account]):
            roles.pop(name, None)
        roles |= {account: role} if role != "none" else {}
        edits.append(command(record, account, role))
    file.write_text(json.dumps(records))
    if s.chance(0.3):  # the file gets out of date
        renaming = commands.rename_repository(
            repository, f"{repository}-{next(s.numbers)}"
        )._replace(by=OPERATOR)
        perform(
            s,
            renaming
            if s.chance(0.6)
            else owners.rename_owner(s, model.names[s.pick((group, account))]),
        )

    def effect(e):
        for each in edits:
            each.effect(e)

    importing = Edit(("access", "import", str(file), "--yes"), effect, OPERATOR)
    shown = preview(s, importing, *importing.words[:-1])
    if shown is None:
        raise NoEffect
    perform(s, importing._replace(changes=shown.get("changes", [])))
