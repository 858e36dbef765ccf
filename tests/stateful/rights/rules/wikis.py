"""A wiki follows its repository's visibility, rights, name, archiving and deletion, if the caller
is an admin of both."""

from tests.stateful.rights import commands
from tests.stateful.rights.edits import Edit, perform
from tests.stateful.rights.model import OPERATOR, Credential
from tests.stateful.rights.rules import rule
from tests.stateful.rights.scenario import TEMPLATE, TEMPLATE_REFS


@rule(1)
def change_a_repository_with_a_wiki(s):
    numbers = (next(s.numbers), next(s.numbers))
    account = s.model.name_of(s.account())
    name, moved = (
        f"{s.model.name_of(owner)}/{word}-{numbers[0]}"
        for owner, word in ((s.owner(), "old"), (s.group(), "new"))
    )
    for number, each in zip(numbers, (name, f"{name}.wiki"), strict=True):
        perform(s, commands.fork(TEMPLATE, each, number, TEMPLATE_REFS)._replace(by=OPERATOR))
        s.must("PATCH", "/access", {each: {"public": True, "grants": {account: "write"}}})
        s.model[number].visibility = "public"
        s.model[number].grants = {s.model.names[account]: "write"}
    changes = [
        lambda suffix: commands.set_visibility(name + suffix, "private"),
        lambda suffix: commands.grant(name + suffix, account, "none"),
        lambda suffix: commands.archive(name + suffix, True),
    ]
    endings = (
        lambda suffix: commands.rename_repository(name + suffix, moved + suffix),
        lambda suffix: commands.delete(name + suffix),
    )
    for change in s.pick(changes), s.pick(endings):
        perform(s, _with_wiki(change(""), change(".wiki")))
    for number in reversed(numbers):
        if s.model.exists(number):
            perform(
                s, commands.delete(s.model.name_of(number), permanent=True)._replace(by=OPERATOR)
            )
        else:
            s.model[number].state = "erased"  # no rule undeletes it


@rule(1)
def create_a_wiki_as_a_writer(s):
    """A group's writer tries to create the wiki of a repository, before and after becoming that
    repository's admin."""
    account, repository, wiki = (next(s.numbers) for _ in range(3))
    group = s.model.name_of(s.group())
    name = f"{group}/app-{repository}"
    writer = f"writer-{account}"
    adding = commands.add_owner("user", writer, account)
    for command in (
        adding,
        commands.set_member(group, writer, "write"),
        commands.let_writers_create(group, True),
        commands.fork(TEMPLATE, name, repository, TEMPLATE_REFS),
    ):
        perform(s, command._replace(by=OPERATOR))
    creation = commands.fork_as_member(name, f"{name}.wiki", wiki)._replace(
        by=Credential("token", adding.token)
    )
    perform(s, creation)
    perform(s, commands.grant(name, writer, "admin")._replace(by=OPERATOR))
    perform(s, creation)
    for number in wiki, repository:
        if number in s.model.repositories:
            perform(
                s, commands.delete(s.model.name_of(number), permanent=True)._replace(by=OPERATOR)
            )


def _with_wiki(own, wikis):
    def both(*effects):
        return lambda e: [effect(e) for effect in effects]

    return Edit(
        own.words,
        both(own.effect, wikis.effect),
        OPERATOR,
        move=own.move and both(own.move, wikis.move),
    )
