"""Autolinks. Those of a repository are among its settings, so the other rules check what renames,
forks, the trash and restores do with them."""

import time

from tests.stateful.rules import backups, refs, repositories, restores, rule
from tests.stateful.scenario import NoEffect, require_equal

PREFIXES = ("JIRA-", "ticket#")


@rule(1)
def change_autolink(s):
    """Adds or deletes an autolink through GitHub's routes."""
    name, repository = s.repository()
    path = f"/api/v3/repos/{name}/autolinks"
    autolinks = dict(repository.settings.get("autolinks", {}))
    listed = {each["key_prefix"]: each for each in s.must("GET", path).json}
    shown = {prefix: {"url": each["url_template"]} for prefix, each in listed.items()}
    require_equal(shown, autolinks, f"the autolinks of {name}")

    prefix = s.pick(PREFIXES)
    if autolinks.pop(prefix, None):
        s.must("DELETE", f"{path}/{listed[prefix]['id']}")
    else:
        url = f"https://tracker.example/{next(s.numbers)}/<num>"
        s.must("POST", path, {"key_prefix": prefix, "url_template": url})
        autolinks[prefix] = {"url": url}
    repository.settings["autolinks"] = autolinks
    repository.set_at["autolinks"] = time.time()
    if not autolinks:
        del repository.settings["autolinks"]
    time.sleep(0.1)


@rule(1)
def restore_autolinks(s):
    name, repository = refs.with_commits(s)
    s.focus = name
    if "autolinks" not in repository.settings:
        change_autolink(s)
    saved = repository.settings.get("autolinks")
    if not saved or backups.back_up(s).code:
        raise NoEffect
    repositories.delete_permanently(s, name)
    restores.restore_fully(s, "--only", name)
    if name in s.model.live:
        restored = s.model.live[name].settings.get("autolinks")
        require_equal(restored, saved, f"the restored autolinks of {name}")


@rule(1)
def rename_a_group_with_autolinks(s):
    old = f"linked-{next(s.numbers)}"
    autolinks = {"JIRA-": {"url": f"https://tracker.example/{old}/<num>"}}
    s.must("PATCH", "/access", {old: {"kind": "group", "autolinks": autolinks}})
    s.cluster.must("group", "rename", old, f"{old}-new")
    record = s.read("/access")["records"][f"{old}-new"]
    require_equal(record.get("autolinks"), autolinks, f"the autolinks of the renamed {old}")
