"""An import says which webhooks would get an event for each old tag, before it writes anything."""

import io

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import get
from node.cli.command.repo.imports import import_
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.source_host import migration
from tests.support.in_process.operated import operated

TARGET = "https://ci.example.org"
"""The in-process node delivers events in memory."""
HOOKS = {
    "release": {"format": "github"},
    "stable": {"format": "github", "refs": ["refs/tags/v1*"]},
    "branches": {"format": "github", "refs": ["refs/heads/*"]},
    "summary": {},
    "elsewhere": {"format": "github", "repos": ["acme/other"]},
}


class Warnings(Recorder):
    def __init__(self):
        super().__init__()
        self.of_hooks = []

    def warning(self, line):
        if line.startswith("the webhook"):
            self.of_hooks.append(line)


def decline(question):
    raise CommandError("canceled")


@pytest.mark.long
def test_an_import_names_the_hooks_that_get_many_tags_and_can_be_declined(tmp_path):
    def run(**options):
        output = Warnings()
        import_(node.url, str(work), "acme/web", output, **options)
        return output.of_hooks

    def tag(*names):
        for name in names:
            node.git("tag", "-f", name, cwd=work)

    with operated(tmp_path / "node", hook_targets=(TARGET,)) as node:
        node.do("PATCH", "/access", {"acme": {"kind": "group"}})
        node.do("POST", "/repos", {"repo_id": "acme/other"})
        for name, hook in HOOKS.items():
            node.do("POST", "/hooks", {"name": name, "url": TARGET, "repos": ["acme/*"], **hook})
        work = node.server.work(commits=1)
        tag("v1", "v1.1", "v1.2", "v1.3", "v2")

        with pytest.raises(CommandError, match="canceled"):
            run(consent=decline)
        assert get(node.url, "/repos/acme/web").status == 404
        assert run() == [
            f"the webhook release ({TARGET}) will get 6 events, 5 of them for tags",
            f"the webhook stable ({TARGET}) will get 4 events, 4 of them for tags",
        ]

        tag("v3", "v4", "v5")
        assert run(update=True, consent=decline) == []


@pytest.mark.slow
async def test_the_import_of_an_owner_warns_once_for_each_hook(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch, hook_targets=(TARGET,)) as move:
        await move.here.create("acme/other")
        await move.shell.run(f"hook add release {TARGET} --repos acme/* --format github")
        for name in ("web", "shop"):
            work = move.add(name)
            for number in range(4):
                work.git("tag", f"v{number}")
        monkeypatch.setattr("sys.stdin", io.StringIO())
        printed = await move.shell.run(f"repo import --all {move.host.url}/acme", code=2)
        assert "--yes" in printed.err
        assert (await move.shell.rest("GET", "/repos/acme/web")).status == 404
        printed = await move.shell.run(f"repo import --all {move.host.url}/acme --yes")
        assert printed.err.count("the webhook") == 1
        assert "will get 10 events, 8 of them for tags" in printed.err
