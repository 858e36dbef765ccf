"""Releases and their assets."""

import json
import time
from contextlib import suppress
from hashlib import sha256
from urllib.parse import quote, urlencode

from tests.stateful.limits import RELEASE_BYTES
from tests.stateful.model import Release
from tests.stateful.rules import refs, repository_check, rule, settings
from tests.stateful.scenario import NoEffect, require, require_equal

ASSET_NAMES = ("app.tar.gz", "app.zip", "説明.pdf", "仕様.pdf", "Größen.csv")
OVERHEAD_BYTES = 300
"""The size of a release or an asset, apart from its texts and its content."""
ORIGIN_BYTES = 100


@rule(5, writes=True)
def create_release(s, *, draft=None, length=None):
    name, _ = refs.with_commits(s)
    fields = {
        "tag_name": s.pick(refs.TAGS),
        "name": s.text(10),
        "body": s.text(length or s.pick((10, 3000))),
    }
    fields |= {"draft": s.chance(0.3) if draft is None else draft, "prerelease": s.chance(0.2)}
    return _save(s, name, None, fields, len(fields["body"]) + OVERHEAD_BYTES)


@rule(2, writes=True)
def edit_release(s):
    name, key, release = _some_release(s)
    fields = s.pick(({"body": s.text(len(release.fields["body"]) + 500)}, {"draft": False}))
    _save(s, name, key, fields, len((release.fields | fields)["body"]) + OVERHEAD_BYTES)


@rule(1, writes=True)
def shorten_notes(s):
    name, key, release = _some_release(s)
    body = release.fields["body"][: len(release.fields["body"]) // 2]
    if not body:
        raise NoEffect
    _save(s, name, key, {"body": body}, size_bytes=0)
    s.model.live[name].allow(len(body), requests=0)


@rule(2, writes=True)
def delete_release(s):
    name, key, _ = _some_release(s)
    s.write(name, "DELETE", f"/api/v3/repos/{name}/releases/{key}")
    repository = s.model.live[name]
    del repository.releases[key]
    repository.latest_release = None


@rule(5, writes=True)
def upload_asset(s, key=None, file_name=None, label=""):
    name, key, release = _some_release(s, key)
    file_name = file_name or s.pick(ASSET_NAMES)
    content = s.rng.randbytes(10 if label else s.pick((10, 500, 20_000)))
    path = (
        f"/api/v3/repos/{name}/releases/{key}/assets?name={quote(file_name)}&label={quote(label)}"
    )
    size_bytes = len(content) + len(file_name) + len(label) + OVERHEAD_BYTES
    kind = {"Content-Type": "application/octet-stream"}
    checks = {
        "invalid": file_name in release.assets,
        "too_large": _is_nearly_full(s.model.live[name], 1000),
    }
    asset = s.write(name, "POST", path, content, kind, size_bytes=size_bytes, **checks).json
    release.assets[file_name] = asset["id"], content


@rule(2, writes=True)
def delete_asset(s):
    name, repository = s.repository()
    release = s.pick(each for each in repository.releases.values() if each.assets)
    file_name = s.pick(release.assets)
    s.write(name, "DELETE", f"/api/v3/repos/{name}/releases/assets/{release.assets[file_name][0]}")
    del release.assets[file_name]


@rule(1)
def withdraw_assets(s):
    """A guest gets no asset of a draft, of a release without its tag, or of a deleted draft."""
    key = create_release(s, draft=s.chance(0.5), length=10)
    upload_asset(s, key)
    name, repository = s.repository()
    release = repository.releases[key]
    if not release.fields["draft"]:
        refs.push(s, name, f"refs/tags/{release.fields['tag_name']}", None)
    if s.chance(0.5):
        s.write(name, "DELETE", f"/api/v3/repos/{name}/releases/{key}")
        del repository.releases[key]
        repository.latest_release = None
    settings.set_setting(s, name, "public", True)
    for _, content in release.assets.values():
        path = f"/{name}.git/info/lfs/objects/{sha256(content).hexdigest()}"
        answer = s.send("GET", path, None, {"Authorization": None})
        require(answer.body != content, f"a guest gets an asset of release {key} of {name}")


@rule(2, writes=True)
def import_release(s):
    """An imported release keeps its author and its dates, and creates no tag."""
    name, repository = refs.with_commits(s)
    fields = {
        "tag_name": s.pick(refs.TAGS),
        "body": s.text(10),
        "draft": s.chance(0.3),
        "prerelease": False,
    }
    imported, shown = _origin(s, "author")
    body = fields | {
        "make_latest": "false",
        "imported": imported | {"published_ms": imported["created_ms"]},
    }
    checks = {
        "invalid": not fields["draft"] and _is_taken(repository, fields["tag_name"]),
        "too_large": _is_nearly_full(repository, 1000),
    }
    saved = s.write(
        name,
        "POST",
        f"/api/v3/repos/{name}/releases",
        body,
        size_bytes=2 * OVERHEAD_BYTES,
        **checks,
    ).json
    published = {} if fields["draft"] else {"published_at": shown["created_at"]}
    if published:
        _supersede(repository, fields["tag_name"], saved["id"])
    repository.releases[saved["id"]] = Release(fields | shown | published)


@rule(2, writes=True)
def import_asset(s):
    """The same change removes an asset of the same name."""
    name, key, release = _some_release(s)
    file_name = s.pick([*release.assets] or ASSET_NAMES)
    content = s.rng.randbytes(s.pick((10, 20_000)))
    imported, shown = _origin(s, "uploader")
    query = {
        "name": file_name,
        "imported": json.dumps(imported),
        "digest": f"sha256:{sha256(content).hexdigest()}",
    }
    query |= {"replaces": release.assets[file_name][0]} if file_name in release.assets else {}
    path = f"/api/v3/repos/{name}/releases/{key}/assets?{urlencode(query)}"
    kind = {"Content-Type": "application/octet-stream"}
    size_bytes = len(content) + len(file_name) + 2 * OVERHEAD_BYTES
    too_large = _is_nearly_full(s.model.live[name], 1000)
    asset = s.write(
        name, "POST", path, content, kind, size_bytes=size_bytes, too_large=too_large
    ).json
    release.assets[file_name] = (asset["id"], content)
    release.origins[asset["id"]] = shown


@rule(1)
def create_and_delete_many_releases(s):
    """Long notes may reach the limit of all releases."""
    for _ in range(s.pick((8, 14))):
        s.attempt(create_release, draft=s.chance(0.7), length=12_000)
    s.check()
    for _ in range(len(s.repository()[1].releases) - 2):
        s.attempt(shorten_notes if s.chance(0.2) else delete_release)


@rule(1)
def upload_many_assets(s):
    key = create_release(s, draft=True, length=10)
    for _ in range(20):
        upload_asset(s, key, s.rng.randbytes(100).hex(), s.text(250))
    s.check()
    for _ in range(4):
        s.attempt(delete_asset)
    name = s.focus
    # Its assets would slow down every check.
    s.write(name, "DELETE", f"/api/v3/repos/{name}/releases/{key}")
    del s.model.live[name].releases[key]


def _origin(s, role):
    """Returns the field ``imported`` of a request, and the fields that the API must show from then
    on."""
    created_s = s.rng.randrange(1, 2**32)
    login = f"old-{s.rng.randrange(100)}"
    origin = {"id": s.text(8), "version": s.text(20), "created_ms": created_s * 1000}
    created_at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(created_s))
    return origin | {"author": login}, {"imported": origin, "created_at": created_at, role: login}


def _some_release(s, key=None):
    if not s.repository()[1].releases:
        with suppress(NoEffect):
            create_release(s)
    name, repository = s.repository()
    key = key or s.pick(repository.releases)
    return name, key, repository.releases[key]


def _save(s, name, key, changes, size_bytes):
    """Creates a release, or edits the one with the ID ``key``. Publishing creates a missing tag."""
    repository = s.model.live[name]
    old = repository.releases[key].fields if key else {"draft": True}
    new = old | changes
    publishes = changes.get("draft") is False and not _is_offered(repository, old)
    is_duplicate = publishes and _is_taken(repository, new["tag_name"])
    make_latest = s.pick(("true", "false", "legacy")) if publishes else None
    body = changes | (
        {"target_commitish": repository.refs[repository.head].oid, "make_latest": make_latest}
        if publishes
        else {}
    )
    method, path = (
        ("PATCH", f"/api/v3/repos/{name}/releases/{key}")
        if key
        else ("POST", f"/api/v3/repos/{name}/releases")
    )
    too_large = size_bytes and _is_nearly_full(repository, size_bytes)
    saved = s.write(
        name, method, path, body, size_bytes=size_bytes, invalid=is_duplicate, too_large=too_large
    ).json
    s.require_present(saved["updated_at"], f"a new change to a release of {name}")
    key = saved["id"]
    repository.releases.setdefault(key, Release(new)).fields = new
    if publishes:
        _supersede(repository, new["tag_name"], key)
        repository.refs.setdefault(f"refs/tags/{new['tag_name']}", repository.refs[repository.head])
        repository.latest_release = key if make_latest == "true" and not new["prerelease"] else None
    return key


def _is_offered(repository, fields):
    return not fields["draft"] and f"refs/tags/{fields['tag_name']}" in repository.refs


def _is_taken(repository, tag):
    releases = (each.fields for each in repository.releases.values())
    return any(each["tag_name"] == tag and _is_offered(repository, each) for each in releases)


def _supersede(repository, tag, key):
    """Publishing a release makes a draft of the one that has lost the same tag."""
    for number, release in repository.releases.items():
        if number != key and release.fields["tag_name"] == tag and not release.fields["draft"]:
            release.fields = release.fields | {"draft": True}
            release.fields.pop("published_at", None)
            if repository.latest_release == number:
                repository.latest_release = None


def _is_nearly_full(repository, more_bytes):
    sizes = (
        len(each.fields["body"]) + 1000 * (1 + len(each.assets))
        for each in repository.releases.values()
    )
    return sum(sizes) + more_bytes > RELEASE_BYTES


def _require_fields(shown, stored, what):
    shown = shown | {role: shown[role]["login"] for role in ("author", "uploader") if role in shown}
    require_equal({field: shown.get(field) for field in (*stored, "imported")}, stored, what)


@repository_check
def check_releases(s, name, repository):
    path = f"/api/v3/repos/{name}/releases"
    stored = repository.releases
    shown = {each["id"]: each for each in s.read(f"{path}?per_page=100")}
    require(
        shown.keys() == stored.keys(),
        f"{name} has the releases {sorted(shown)}, but {sorted(stored)} were stored",
    )
    for key, release in stored.items():
        is_offered = _is_offered(repository, release.fields)
        hidden = {} if is_offered else {"draft": True, "published_at": None}
        _require_fields(shown[key], release.fields | hidden, f"release {key} of {name}")
        for asset in shown[key]["assets"]:
            _require_fields(
                asset, release.origins.get(asset["id"], {}), f"the asset {asset['id']} of {name}"
            )
        assets = {each["name"]: (each["id"], each["size"]) for each in shown[key]["assets"]}
        wanted = {
            file_name: (number, len(content))
            for file_name, (number, content) in release.assets.items()
        }
        require_equal(assets, wanted, f"the assets of release {key} of {name}")
        for number, content in release.assets.values():
            if s.is_unverified(name, number):
                answer = s.must(
                    "GET", f"{path}/assets/{number}", headers={"Accept": "application/octet-stream"}
                )
                require(answer.body == content, f"the asset {number} of {name} has changed")
    if repository.latest_release and not shown[repository.latest_release]["draft"]:
        latest = s.read(f"{path}/latest")["id"]
        require(latest == repository.latest_release, f"the latest release of {name} is {latest}")
