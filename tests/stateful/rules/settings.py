"""The settings of repositories, and webhooks."""

import time

from tests.stateful.limits import HOOK_ORIGIN
from tests.stateful.rules import cluster_check, refs, rule
from tests.stateful.scenario import require_equal

HOOKS = ("ci", "chat")
MIRRORS = "/-/push-mirrors"
RULES = {"refs/heads/stable": {"statuses": ["build"]}}
_VALUES = {
    "about": ("A project", "説明"),
    "topics": (["git"], ["a", "b"]),
    "public": (True,),
    "internal": (True,),
    "archive_lfs": (True,),
    "forbidden_methods": (["merge"], ["squash", "rebase"]),
    "delete_merged_branches": (True,),
    "proposals": ("off", "accounts"),
    "grants": ({"ada": "write"},),
    "protect": (RULES,),
}


@rule(3)
def change_setting(s):
    key = s.pick(_VALUES)
    set_setting(s, s.repository()[0], key, s.pick(_VALUES[key]) if s.chance(0.8) else None)


@rule(1)
def archive(s):
    name, _ = refs.with_commits(s)
    set_setting(s, name, "archived", True)
    s.write_randomly(3)
    if s.chance(0.8):
        set_setting(s, name, "archived", None)


@rule(1)
def lift_restrictions(s):
    name, repository = s.repository()
    for key in ("archived", "quota_bytes"):
        if key in repository.settings:
            set_setting(s, name, key, None)


@rule(2)
def add_hook(s):
    taken = {
        *s.model.hooks,
        *(name for trashed in s.model.trash.values() for name in trashed.hooks),
    }
    name = s.pick(name for name in HOOKS if name not in taken)
    hook = {
        "url": f"{HOOK_ORIGIN}/{next(s.numbers)}",
        "repos": [s.pick(("acme/*", s.repository()[0]))],
    }
    s.must("POST", "/hooks", {"name": name, **hook})
    s.model.hooks[name] = hook


@rule(1)
def remove_hook(s):
    if s.model.hooks.keys().isdisjoint(HOOKS):
        s.attempt(add_hook)
    name = s.pick(name for name in HOOKS if name in s.model.hooks)
    s.must("DELETE", f"/hooks/{name}")
    del s.model.hooks[name]


def set_setting(s, name, key, value):
    """``None`` removes the setting."""
    s.must("PATCH", "/access", {name: {key: value}})
    settings = s.model.live[name].settings
    settings[key] = value
    s.model.live[name].set_at[key] = time.time()
    if value is None:
        del settings[key]
    if key == "public":
        other = "internal"
    elif key == "internal" and value:
        other = "public"
    else:
        other = ""
    if other:
        settings.pop(other, None)
        s.model.live[name].set_at[other] = time.time()
    time.sleep(0.1)


def shown_settings(s):
    """Returns the settings of each repository, and the webhooks and push mirrors whose repositories
    are not deleted."""
    records = s.read("/access")["records"]
    hooks = {
        key[5:]: {
            field: each[field] for field in ("url", "repos", "refs", "format") if field in each
        }
        for key, each in records.items()
        if each.get("repos")
    }
    return records, hooks


def is_mirror(hook):
    return hook.get("format") == "mirror"


def is_paused(shown):
    """Whether a mirror's state says that all of it waits for an admin."""
    codes = (each["code"] for each in shown["problems"] if not each["repository"])
    return any(code in ("paused", "held") for code in codes)


@cluster_check
def check_settings(s):
    records, hooks = shown_settings(s)
    require_equal(hooks, s.model.hooks, "hooks")
    for name, repository in s.model.live.items():
        require_equal(records.get(name, {}), repository.settings, f"the settings of {name}")
