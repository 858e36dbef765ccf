"""Tests how statuses and releases are stored: retention, dates, the cost of a write, and the
objects that git reads."""

import random
from hashlib import sha256
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.levels import HIGHEST
from node.protocol.model.lfs import LargeFile
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import Ref
from node.protocol.model.times import END_MS, Now
from node.records.access.protection.reporters import ReportedRights
from node.service.metadata import chains, retention, statuses
from node.service.metadata.commits import LOG_FORMAT, PackBuilder, parse_commits
from node.service.metadata.edits import Attempt
from node.service.metadata.latest import UNRANKED, latest_of, rank_of
from node.service.metadata.records import Asset, Release, Status
from node.service.metadata.release_formats import releases_in
from node.service.metadata.releases import changing
from tests.support.in_process.git_node import git

DAY_MS = 86_400_000
TAGS = [f"refs/tags/v{number}" for number in range(40)]
ACCESS_REPOSITORY = SimpleNamespace(refs=dict.fromkeys(("refs/heads/main", *TAGS), Ref("aa0")))


class Stored:
    """One metadata ref, without a node. ``packs`` holds what each write has stored."""

    def __init__(self):
        self.tip = None
        self.packs = []
        self.now = Now.exactly(DAY_MS)

    def write(self, edit):
        builder = PackBuilder(ObjectFormat.SHA1, self.now.best_ms)
        applied = edit.apply(self.tip, Attempt(ACCESS_REPOSITORY, builder, self.now))
        self.tip = applied.tip
        self.packs.append(builder.finish([self.tip])[1])
        return applied.value

    def post(self, commit, state, context="ci"):
        return self.write(statuses.adding(Status(commit, state, context, None, None, "ada")))

    def compact(self, now, limited=(), *, crowded=False):
        text = retention.compacted(
            chains.text_of(self.tip), ACCESS_REPOSITORY, now, limited, crowded=crowded
        )
        self.tip = PackBuilder(ObjectFormat.SHA1, 0).commit(text)

    def state(self, commit):
        current = retention.latest(statuses._of_commit(chains.messages_of(self.tip), commit))
        return statuses.combined_state([status.state for status in current])

    def create(self, tag, body=None):
        release = Release(0, tag, "main", "ada", body=body)
        return self.write(changing(release, lambda old, *_: old, HIGHEST))

    def attach(self, release, name):
        asset = Asset(0, name, None, "text/plain", sha256(name.encode()).hexdigest(), 1, "ada")
        return self.write(
            changing(
                release,
                lambda old, _, at: replace(old, assets=(*old.assets, replace(asset, id=at))),
                HIGHEST,
            )
        )

    def delete(self, release):
        self.write(changing(release, lambda old, *_: replace(old, deleted=True), HIGHEST))

    def mean_bytes(self, last):
        return sum(len(each.pack) + len(each.index) for each in self.packs[-last:]) / last


@pytest.mark.parametrize("seed", range(5))
def test_no_compaction_improves_a_combined_status_now_or_later(monkeypatch, seed):
    monkeypatch.setattr(retention, "HISTORY_MAX", 2)
    monkeypatch.setattr(retention, "REPOSITORY_BYTES_MAX", 0)
    dice = random.Random(seed)
    log = Stored()
    told = {}
    dropped = False
    for _ in range(200):
        commit = f"aa{dice.randrange(4)}"
        context = dice.choice("abAB")
        status = log.post(
            commit, dice.choice(["success"] * 4 + ["pending", "failure", "error"]), context
        )
        told.setdefault(commit, {})[context.lower()] = status
        if dice.random() < 0.2:
            log.now = Now.exactly(log.now.best_ms + dice.choice([1, 500]) * DAY_MS)
            log.compact(log.now, crowded=dice.random() < 0.3)
        for each, contexts in told.items():
            state = log.state(each)
            true = statuses.combined_state([status.state for status in contexts.values()])
            assert state == true or (state, true, each != "aa0") == ("pending", "success", True)
            dropped |= state != true
    assert dropped


@pytest.mark.parametrize(
    ("limited", "last_creator", "kept_count"),
    [({"ci"}, "ada", 2), ({"ci"}, "robot", 0), ((), "ada", 0)],
)
def test_a_failure_that_a_rule_may_still_count_does_not_expire(limited, last_creator, kept_count):
    log = Stored()
    for state, creator in (("failure", "robot"), ("success", last_creator)):
        log.write(statuses.adding(Status("aa1", state, "CI", None, None, creator)))
    log.compact(Now.exactly(log.now.best_ms + 500 * DAY_MS), limited)
    assert len(statuses._of_commit(chains.messages_of(log.tip), "aa1")) == kept_count


def test_other_writers_cannot_displace_a_status(monkeypatch):
    monkeypatch.setattr(retention, "HISTORY_MAX", 2)
    log = Stored()
    reported = log.write(statuses.adding(Status("aa1", "success", "ci", None, None, "robot")))
    for _ in range(5):
        log.post("aa1", "failure")
    log.compact(log.now)
    kept = statuses._of_commit(chains.messages_of(log.tip), "aa1")
    assert len(kept) == 3
    assert kept[-1] == reported


def test_the_rights_of_a_reporter_are_stored():
    log = Stored()
    log.write(
        statuses.adding(
            Status("aa1", "success", "ci", None, None, "ada", rights=ReportedRights(True, ("qa",)))
        )
    )
    log.compact(log.now)
    assert chains.text_of(log.tip).endswith(b',0,0,[true,["qa"],false]]\n')


def test_a_wrong_clock_neither_expires_statuses_nor_dates_later_ones():
    log = Stored()
    log.now = Now(DAY_MS, DAY_MS, 501 * DAY_MS)  # a slow clock, while another node is down
    log.post("aa1", "success")
    log.now = Now(501 * DAY_MS, 1001 * DAY_MS, 1001 * DAY_MS)
    fast = log.post("aa2", "success")
    log.compact(log.now)
    log.compact(None)
    assert log.state("aa1") == "success"

    log.now = Now.exactly(502 * DAY_MS)
    later = log.post("aa2", "failure")
    assert later.at_ms == 502 * DAY_MS
    assert later.id > fast.id
    assert log.state("aa2") == "failure"
    log.now = Now(0, 502 * DAY_MS, END_MS)
    log.post("aa3", "success")
    for day, state in (503, "success"), (902, "success"), (903, "pending"):
        log.compact(Now.exactly(day * DAY_MS))
        assert log.state("aa3") == state


def test_releases_and_assets_do_not_inherit_a_wrong_date():
    stored = Stored()
    stored.now = Now.exactly(500 * DAY_MS)
    fast = stored.create("v1")
    stored.now = Now.exactly(DAY_MS)
    later = stored.create("v2")
    edited = stored.attach(fast, "a")
    assert later.id == DAY_MS
    assert edited.assets[0].id == DAY_MS + 1
    assert edited.updated_ms == DAY_MS + 1
    stored.now = Now.exactly(500 * DAY_MS)
    assert stored.create("v3").id == fast.id + 1


def test_a_commit_has_a_limited_number_of_contexts(monkeypatch):
    monkeypatch.setattr(statuses, "CONTEXTS_MAX", 2)
    log = Stored()
    for context in "abABa":
        log.post("aa1", "success", context)
    with pytest.raises(EditRefused, match="contexts"):
        log.post("aa1", "success", "c")


def test_a_write_stores_about_as_much_at_ten_times_the_size():
    def costs(size):
        assets = Stored()
        releases = Stored()
        log = Stored()
        release = assets.create("v1", random.randbytes(5000).hex())
        for number in range(size):
            assets.attach(release, f"file-{number}")
        for each in [
            releases.create(f"v{number}", random.randbytes(500).hex()) for number in range(size)
        ][:10]:
            releases.delete(each)
        for _ in range(size * 4):
            log.post("aa1", "success", random.randbytes(20).hex())
        assert log.tip.count <= chains.DEPTH_MAX
        return assets.mean_bytes(10), releases.mean_bytes(10), log.mean_bytes(size * 4)

    assert all(large <= 1.5 * small for small, large in zip(costs(25), costs(250), strict=True))


def test_git_reaches_the_files_of_live_assets_and_deleting_frees_the_others(tmp_path):
    stored = Stored()
    created = [
        stored.attach(stored.create(f"v{number}", random.randbytes(2000).hex()), f"{number}")
        for number in range(40)
    ]
    git("init", "--quiet", "--bare", str(tmp_path))

    def check():
        objects = b"".join(each.pack[12:-20] for each in stored.packs)
        count = sum(int.from_bytes(each.pack[8:12]) for each in stored.packs)
        pack = b"PACK\0\0\0\2" + count.to_bytes(4) + objects
        git("unpack-objects", cwd=tmp_path, stdin=pack + ObjectFormat.SHA1.hasher(pack).digest())
        stored.packs.clear()
        output = git("log", "-z", f"--format={LOG_FORMAT}", stored.tip.oid, cwd=tmp_path)
        tip = parse_commits(output, [stored.tip.oid])[stored.tip.oid]
        assert sorted(releases_in(tip), key=lambda each: each.id) == created
        listed = git("rev-list", "--objects", tip.oid, cwd=tmp_path).decode().split()
        reached = {word for word in listed if len(word) == 64}
        live = {each.assets[0].sha256 for each in created}
        assert reached >= live
        return reached - live

    check()
    for _ in range(20):
        stored.delete(created.pop(0))
    assert stored.mean_bytes(20) < 2500
    assert not check()
    for _ in range(19):
        stored.delete(created.pop(0))
    assert not check()


@pytest.mark.parametrize(
    ("tags", "latest", "without_it"),
    [
        (["v1.0.0", "v2.0.0", "v1.0.1"], "v2.0.0", "v1.0.1"),
        (["v1.10.0", "v1.9.0"], "v1.10.0", "v1.9.0"),
        (["app2/v1.0", "app1/v2.0"], "app1/v2.0", "app2/v1.0"),
        (["s3-v2.0.0", "s3-v1.0.1"], "s3-v2.0.0", "s3-v1.0.1"),
        (["v10", "v9"], "v10", "v9"),
        (["1.0.0", "1.0.0-rc.2"], "1.0.0", "1.0.0-rc.2"),
        (["v3", "autumn", "spring"], "spring", "autumn"),
    ],
)
@pytest.mark.parametrize("as_draft", [False, True])
def test_make_latest_legacy_prefers_the_higher_version_and_then_the_later_release(
    tags, latest, without_it, as_draft
):
    releases = []
    for now_ms, tag in enumerate(tags, 1000):
        old = Release(now_ms * 10, tag, "main", "ada", draft=True, latest_ms=UNRANKED)
        asked = "legacy"
        if as_draft:
            old = replace(old, latest_ms=rank_of(old, old, asked, releases, now_ms * 10))
            asked = ""
        new = replace(old, draft=False, published_ms=now_ms * 10)
        releases.append(replace(new, latest_ms=rank_of(old, new, asked, releases, now_ms * 10)))
    assert latest_of(releases).tag == latest
    assert latest_of(each for each in releases if each.tag != latest).tag == without_it


@pytest.mark.parametrize("object_format", ObjectFormat)
def test_the_index_of_a_metadata_pack_matches_gits_index(tmp_path, object_format):
    builder = PackBuilder(object_format, DAY_MS)
    first = builder.commit(b"one\n" * 99, files=[LargeFile(digit * 64, 7) for digit in "ba"])
    tip = builder.commit("twö\n".encode(), [first, builder.commit(b"")])
    ref, content = builder.finish([tip])
    git("init", "--quiet", "--bare", f"--object-format={object_format.value}", str(tmp_path))
    git("index-pack", "--strict", "--stdin", cwd=tmp_path, stdin=content.pack)
    assert (tmp_path / f"objects/pack/{ref.name}.idx").read_bytes() == content.index
    output = git("log", "-z", f"--format={LOG_FORMAT}", tip.oid, f"^{first.oid}", cwd=tmp_path)
    read = parse_commits(output, [tip.oid], first)[tip.oid]
    assert read.message == tip.message
    assert read.parents[0] == first
    assert read.parents[1].message == b""
