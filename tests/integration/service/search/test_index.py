"""One node's search index: what it finds, what it leaves out, and how it recovers."""

import shutil
import sqlite3
from contextlib import closing
from itertools import count
from math import inf
from unittest.mock import Mock, patch

import pytest

from node.common.ports.errors import Busy, ReadUnavailable
from node.common.search.matcher import Detail, Matcher
from node.common.search.parser import parse
from node.common.search.query import InvalidQuery
from node.protocol.model.quorum import VoterSet
from node.records.access.rules import AccessRefused, Credential, Login
from node.service.checks.search import indexes_current
from node.service.records import access_edits
from node.service.search import backlog, scope
from node.service.search.index import Target, Update
from node.service.workers import revision_search
from node.service.workers.budget import Budget
from node.service.workers.git import Git
from node.service.workers.index import skipped, writing
from node.service.workers.index.database import FILE, FOLDER, SCHEMA, Kind
from node.service.workers.jobs import IndexPlace, Limits
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.searched import searched
from tests.support.values.access import shows, tokens, user


def reading(here, name):
    return sum(each.value for each in here.cluster[A].runtime.readings() if each.name == name)


def stored(tmp_path):
    return b"".join(each.read_bytes() for each in (tmp_path / "nodes" / A / FOLDER).iterdir())


def paths(lines):
    return [(repository, path) for repository, path, _ in lines[0]]


async def test_a_search_finds_text_as_its_page_shows_it_and_counts_the_other_files(tmp_path):
    async with searched(tmp_path) as here:
        files = {
            "long.txt": "first\n" + "filler line\n" * 9000 + "a Needle(x)\n",
            "wide.txt": "needle(\r\n".encode("utf-16"),
            "late-nul.txt": "x" * 9000 + "\0 needle(",
            b"caf\xe9.txt": "needle(",
            "image.png": b"\0needle(",
            "huge.csv": "needle(\n" * 200_000,
        }
        await here.create("ada/app", files)
        await here.commit("ada/app", {"link": "needle("}, mode=b"120000")
        await here.commit("ada/app", {"other.txt": "needle("}, branch="topic")
        await here.create("ada/new", {"a.py": "\u212aelvin needle("}, object_format="sha256")

        page = await here.page("eedle(")
        assert [(each["path"], each["lines"][0]["number"]) for each in page["files"]] == [
            ("caf\ufffd.txt", 1),
            ("late-nul.txt", 1),
            ("long.txt", 9002),
            ("wide.txt", 1),
            ("a.py", 1),
        ]
        assert page["skipped"] == {"binary": 1, "too_large": 1, "lfs": 0}
        assert (page["uncovered"], page["next"]) == ([], None)
        for terms, counts in ("path:*.png", [1, 0]), ("-path:png", [0, 1]), ("path:txt", [0, 0]):
            page = await here.page(f"needle {terms}")
            assert [page["skipped"]["binary"], page["skipped"]["too_large"]] == counts, terms
            assert not page["has_partial_counts"]
        assert paths(await here.search("first needle")) == [("ada/app", "long.txt")] * 2
        assert paths(await here.search("kelvin")) == [("ada/new", "a.py")]
        assert paths(await here.search("/N.e+dle/ case:yes")) == [("ada/app", "long.txt")]

        await here.commit("ada/app", {"image.png": None, "huge.csv/a": "needle(", "long.txt": None})
        page = await here.page("needle path:csv")
        assert [each["path"] for each in page["files"]] == ["huge.csv/a"]
        assert page["skipped"] == {"binary": 0, "too_large": 0, "lfs": 0}


def test_the_counts_of_skipped_files_are_lower_bounds_beyond_a_limit(monkeypatch):
    monkeypatch.setattr(skipped, "PATHS_MAX", 2)
    with closing(sqlite3.connect(":memory:")) as db:
        db.executescript(SCHEMA)
        db.execute("INSERT INTO repository VALUES (1, 'ada/app', '', 7, '', '', 1, 3, 0, 0)")
        rows = [(path, Kind.BINARY) for path in (b"a.png", b"b.gif", b"c.png")]
        db.executemany("INSERT INTO skipped VALUES (1, ?, ?)", rows)
        (counts,) = skipped.skipped_counts(db, Matcher(parse("x path:png")), ["ada/app"])
    assert (counts.binary, counts.is_partial) == (1, True)


@pytest.mark.parametrize(("cpu_share", "finished"), [(1.0, 1), (0.01, 8)])
def test_a_step_lasts_longer_if_the_indexer_gets_little_cpu_time(tmp_path, cpu_share, finished):
    wall = count(0.0, 1.1 * writing.STEP_S)
    cpu = count(0.0, cpu_share * writing.STEP_S)
    clocks = Mock(monotonic=wall.__next__, process_time=cpu.__next__)
    voters = VoterSet.of([A])
    targets = tuple(Target(f"ada/r{number}", "", 1, voters, "", "") for number in range(8))
    with (
        closing(writing.Writer(tmp_path / FOLDER)) as writer,
        patch.object(writing, "time", clocks),
    ):
        progress = writer.update(Update(targets, (), None))
    assert len(targets) - len(progress.unfinished) == finished


async def test_the_parts_of_a_large_file_are_searched_as_one_text(tmp_path):
    async with searched(tmp_path) as here:
        text = "first\n" + "filler line\n" * 2000 + "middle line\n" * 4000 + "last\n"
        await here.create("ada/app", {"long": text, "empty": ""})

        for query, expected in {
            "first last": [("long", [1, 6002])],
            "first NOT last": [],
            "last OR absent": [("long", [6002])],
            r"/\Amiddle/": [],
            "NOT last path:*": [("empty", [])],
        }.items():
            found = (await here.page(query))["files"]
            numbers = [(each["path"], [one["number"] for one in each["lines"]]) for each in found]
            assert numbers == expected, query


async def test_a_search_in_one_revision_reads_only_what_the_index_does_not_rule_out(
    tmp_path, monkeypatch
):
    read = Mock(side_effect=revision_search.searchable)
    monkeypatch.setattr(revision_search, "searchable", read)
    async with searched(tmp_path) as here:
        files = {f"d/{number}": f"hay {number}" for number in range(revision_search.SCREENED_FROM)}
        await here.create("ada/other", {"a": "only elsewhere"})
        await here.create("ada/app", {**files, "d/a": "needle", "d/image": b"\0"})
        await here.indexed()
        clone = here.clones["ada/app"]
        place = IndexPlace(str(tmp_path / "nodes" / A), "ada/app")
        changed = {"d/0": "a needle", "d/1": "only elsewhere"}
        await here.commit(
            "ada/app", {**files, "d/a": "needle", "d/image": b"\0", **changed}, branch="topic"
        )

        def search(query, folder=""):
            read.reset_mock()
            revision = revision_search.RevisionSearch(
                Git(str(clone), Budget(Limits(60, 60))), "topic", folder, place
            )
            found = [each["path"] for each in revision.files(Matcher(parse(query)), Detail())]
            assert revision.skipped["binary"] == 1
            return found, read.call_count

        monkeypatch.setattr(revision_search, "ANONYMOUS_S", inf)
        assert search("needle") == search("needle", "d") == (["d/0", "d/a"], 4)
        assert search("NOT hay NOT only") == (["d/0", "d/a"], len(files) + 2)
        place = IndexPlace(str(tmp_path / "absent"), "ada/app")
        assert search("needle") == (["d/0", "d/a"], len(files) + 2)


async def test_no_answer_depends_on_a_repository_that_the_client_cannot_read(tmp_path, monkeypatch):
    async with searched(tmp_path, access="tokens") as here:
        await here.edit({"ada": user("ada"), "eve": user("eve")})
        await here.create("ada/hidden", {"a": "needle", "b": "needle b", "image": b"\0"})
        await here.fork("ada/hidden", "eve/fork")
        await here.create("ada/wiki", {"a": "needle"})
        await here.edit({"ada/wiki": {"internal": True, "tokens": tokens("ada/wiki", "read")}})
        await here.create("eve/zoo", {"a": "needle"})
        eve = shows("eve-read")

        (first, *_) = (await here.page("needle"))["files"]
        assert first["repository"] == "ada/hidden"
        assert [each["repository"] for each in first["copies"]] == ["eve/fork"]

        seen = [("ada/wiki", "a"), ("eve/fork", "a"), ("eve/fork", "b"), ("eve/zoo", "a")]
        assert paths(await here.search("needle", eve, limit=1)) == seen
        assert (await here.page("needle", eve))["skipped"]["binary"] == 1
        assert paths(await here.search("needle", shows("ada/wiki-read"))) == seen[:1]
        for name in "ada/hidden", "ada/absent":
            with pytest.raises(InvalidQuery, match=f"no repository {name}, or you may not"):
                await here.page(f"needle repo:{name}", eve)
        with pytest.raises(InvalidQuery, match="cursor"):
            await here.page("needle", eve, after="nonsense")
        with pytest.raises(AccessRefused):
            await here.page("needle", Credential())

        # The scope is now too large to list, and the nodes name every repository.
        monkeypatch.setattr(scope, "LISTED_MAX", 1)
        await here.edit({"ada/wiki": {"internal": False}})
        assert paths(await here.search("needle", eve, limit=1)) == seen[1:]
        assert (await here.page("needle", eve))["has_partial_counts"]


@pytest.mark.long
async def test_pages_do_not_follow_the_names_and_outlast_a_deleted_repository(tmp_path):
    """A fork's place in an alphabetical order would reveal the name of its parent."""
    async with searched(tmp_path) as here:
        names = [f"ada/r{number:02}" for number in range(12)]
        for name in names:
            await here.create(name, {"a": "needle"})
        assert here.cluster[A].service.search._cluster.peers.identity.founders
        assert [each["repository"] for each in (await here.page("needle"))["files"]] == names

        order = []
        after = ""
        while after is not None:
            page = await here.page("needle", after=after, limit=1)
            order += [each["repository"] for each in page["files"]]
            after = page["next"]
            if len(order) == 1:
                await here.delete(order[0])
        assert sorted(order) == names != order


@pytest.mark.long
async def test_rights_that_end_during_a_search_end_it_with_an_error(tmp_path):
    async with searched(tmp_path, access="tokens") as here:
        await here.edit({"ada": user("ada"), "eve": user("eve")})
        await here.create("ada/app", {"a": "needle"})
        await here.edit({"ada/app": {"internal": True}})
        local = here.client.service.search.local

        def after_edit(step, edit):
            answer = getattr(local, step)

            async def late(query):
                await here.edit(edit)
                return await answer(query)

            return patch.object(local, step, late)

        with after_edit("matches", {"ada/app": {"internal": False}}), pytest.raises(Busy):
            await here.page("needle", shows("eve-read"))
        revocation = {"ada": {"tokens": {"read": None}}}
        with after_edit("candidates", revocation), pytest.raises(AccessRefused):
            await here.page("needle", shows("ada-read"))


async def test_a_query_follows_former_names_and_refuses_a_mistyped_one(tmp_path):
    async with searched(tmp_path, access="tokens") as here:
        await here.edit({"ada": user("ada"), "eve": user("eve")})
        await here.create("ada/old", {"a": "needle"})
        await here.create("eve/app", {"a": "needle repo:ada/old"})
        await here.rename("ada/old", "ada/new")
        await here.client.service.owners.rename("ada", "bea", by=OPERATOR)
        renamed, other = ("bea/new", "a"), ("eve/app", "a")

        for query, expected in {
            "needle repo:Ada/Old": [renamed],
            "needle org:ada org:eve": [renamed, other],
            "nothing OR (needle repo:ada/new)": [renamed],
            "-repo:ada/old needle": [other],
            '"repo:ada/old" NOT repo:ada/old NOT org:nobody': [other],
        }.items():
            assert paths(await here.search(query)) == expected, query
        for query in "needle org:eve org:adda", "nothing OR (needle repo:ada/odl)":
            with pytest.raises(InvalidQuery, match="no repository"):
                await here.page(query)
        for query in "repo:ada/old", "org:ada":
            with pytest.raises(InvalidQuery, match="no repository") as refusal:
                await here.page(query, shows("eve-read"))
            assert "bea" not in str(refusal.value)


@pytest.mark.long
async def test_a_job_searches_every_repository_that_admits_it(tmp_path):
    async with searched(tmp_path, access="tokens") as here:
        await here.edit({"ada": user("ada")})
        for name in "ada/api", "ada/other", "ada/web":
            await here.create(name, {"a": "needle"})
        jobs = {"jobs": {"scan": {"issuer": "ci", "sub": "scanner"}}}
        with patch.object(access_edits, "check_issuers"):
            await here.edit({"ada/api": jobs, "ada/web": jobs})

        job = Credential(login=Login("ci", "scanner", frozenset()))
        assert paths(await here.search("needle", job)) == [("ada/api", "a"), ("ada/web", "a")]


@pytest.mark.long
async def test_many_repositories_and_a_common_word_are_paged_without_loss(tmp_path, monkeypatch):
    async with searched(tmp_path, access="tokens") as here:
        await here.edit({"ada": user("ada"), "eve": user("eve")})
        await here.create("ada/large", {f"d{n % 9}/{n}": f"common {n}\n" for n in range(2500)})
        for number in range(140):
            await here.create(f"ada/r{number}", {"a": f"common rare {number}\n"})
        await here.indexed()
        for word in "common", "rare", "on 12", "7":
            assert await here.search(f'"{word}"', limit=100) == (here.grep("-F", word), {})

        # Hidden repositories with the word follow the only file that eve may read.
        monkeypatch.setattr(scope, "LISTED_MAX", 0)
        await here.edit({"ada/r0": {"internal": True}})
        page = await here.page("rare", shows("eve-read"), limit=1)
        assert [each["repository"] for each in page["files"]] == ["ada/r0"]
        assert page["next"] is None


@pytest.mark.long
@pytest.mark.parametrize("harm", ["deleted", "overwritten", "text changed", "other format"])
async def test_a_damaged_index_is_built_again_and_never_hides_a_match(tmp_path, harm):
    async with searched(tmp_path) as here:
        await here.create("ada/app", {"a": "needle"})
        await here.indexed()
        await here.follower(A).index.close()
        path = tmp_path / "nodes" / A / FOLDER / FILE
        if harm == "deleted":
            shutil.rmtree(path.parent)
        elif harm == "overwritten":
            path.write_bytes(b"x" * 20_000)
        else:
            with closing(sqlite3.connect(path, autocommit=True)) as db:
                changed = "UPDATE text SET data = CAST(replace(data, 'needle', 'noodle') AS BLOB)"
                db.execute(changed if harm == "text changed" else "PRAGMA user_version = 99")
        await here.commit("ada/app", {"b": "other"})

        found = [("ada/app", "a", 1)], {}
        lines, uncovered = await here.search("needle")
        assert (lines, uncovered) == found or "ada/app" in uncovered
        await here.indexed()
        assert await here.search("needle") == found
        assert reading(here, "search_index_rebuilds_total") == 1
        assert reading(here, "searches_total") == 2


@pytest.mark.parametrize("is_killed", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_sweep_leaves_neither_the_text_nor_the_trigrams_of_a_secret(tmp_path, is_killed):
    async with searched(tmp_path) as here:
        await here.create("ada/app", {"secret-name": "☃☄★\n", "a": "harmless"})
        assert paths(await here.search("☃☄★")) == [("ada/app", "secret-name")]
        await here.commit("ada/app", {"a": "harmless"}, is_root=True)
        assert await here.search("☃☄★") == ([], {})
        assert "☄★".encode() in stored(tmp_path)

        name = await here.client.resolve("ada/app")
        if is_killed:
            here.follower(A)._compaction_pause_s = lambda: inf
        await here.client.service.writes.start_gc(name, by=OPERATOR, now=True)
        if is_killed:
            await here.kill(A)
            await here.start(A)
        await here.indexed()
        assert "☄★".encode() not in stored(tmp_path)
        assert b"secret-name" not in stored(tmp_path)
        assert paths(await here.search("harmless")) == [("ada/app", "a")]


async def test_a_repository_that_cannot_be_indexed_keeps_no_secret_in_the_index(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(backlog, "RETRY", backlog.Backoff(3600.0, 3600.0))
    async with searched(tmp_path, access="tokens") as here:
        await here.edit({"ada": user("ada"), "eve": user("eve")})
        await here.create("ada/app", {"secret-name": "☃☄★\n"})
        await here.indexed()
        follower = here.follower(A)
        uncovered = {"ada/app": "unavailable"}

        with patch.object(follower, "_on_disk", side_effect=ReadUnavailable("the disk fails")):
            await here.commit("ada/app", {"a": "harmless"}, is_root=True)
            await here.edit({"ada/app": {"internal": True}})
            await here.indexed()
            # The outdated copy is of use to the owner, but a guest has never had that commit.
            assert await here.search("☃☄★") == ([("ada/app", "secret-name", 1)], uncovered)
            assert await here.search("☃☄★", shows("eve-read")) == ([], uncovered)

            while not follower.report()["failing"]:
                follower.backlog["ada/app"].due_at = 0.0
                await follower.job.run_until_idle()
            await here.indexed()
            assert "☄★".encode() not in stored(tmp_path)
            assert b"secret-name" not in stored(tmp_path)
            assert await here.search("harmless") == ([], uncovered)

        await here.kill(A)
        await here.start(A)
        await here.indexed()
        assert await here.search("harmless", shows("eve-read")) == ([("ada/app", "a", 1)], {})


@pytest.mark.long
async def test_trees_that_describe_millions_of_files_hold_up_only_their_repository(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(backlog, "RETRY", backlog.Backoff(0.0, 0.0))
    async with searched(tmp_path) as here:
        await here.create("eve/nested")
        clone = here.clones["eve/nested"]
        entry = b"100644 blob " + git("hash-object", "-w", "--stdin", cwd=clone, stdin=b"x").strip()
        for _ in range(8):
            listing = b"".join(b"%b\t%0100d\n" % (entry, number) for number in range(10))
            tree = git("mktree", cwd=clone, stdin=listing).strip()
            entry = b"040000 tree " + tree
        who = ("-c", "user.name=A", "-c", "user.email=a@example.org")
        commit = git(*who, "commit-tree", "-m", "Nested", tree.decode(), cwd=clone).strip()
        git("update-ref", "refs/heads/main", commit.decode(), cwd=clone)
        await here.push("eve/nested", "refs/heads/main", "")
        await here.create("ada/app", {"a": "needle"})
        follower = here.follower(A)
        while not follower.report()["failing"]:
            await follower.job.run_until_idle()

        assert await here.search("needle") == ([("ada/app", "a", 1)], {"eve/nested": "unavailable"})
        assert reading(here, "search_index_waiting") == 1
        node = type("Node", (), {"id": A})()
        (check,) = indexes_current({node: {"health": {"search_index": follower.report()}}})
        assert "eve/nested (the paths of its files take more than 4 MiB)" in check.detail
