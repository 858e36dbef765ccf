"""What a mirror's target refuses holds back nothing else, and is rarely sent again."""

import random
from collections import Counter

import pytest

from node.service.delivery.mirrors.failures import PUSH_EVERY_S, PUSHES_MAX
from node.service.delivery.mirrors.writer import OVERTAKE_S, RETRYING_S
from tests.support.in_process.runtime import simulated
from tests.unit.service.delivery.refusing_host import MAIN, Mirrored

HOUR_S = 3600
LAG_S_MAX = OVERTAKE_S + RETRYING_S + OVERTAKE_S + 1
"""At worst, a stall ends just after a commit, retries follow, and the last of them stalls too."""
MB = 1_000_000
TOPIC = "refs/heads/topic"
THEIR_OWN = dict.fromkeys(
    ("refs/heads/\udcff", "refs/pull/1/head", "refs/tags/-f", "refs/gitquorum/pieces/mirror/x"),
    "f" * 40,
)


def random_mirror(chance):
    mirror = Mirrored()
    host = mirror.host
    host.theirs |= THEIR_OWN
    host.push_bytes_max = chance.choice((3 * MB, 100 * MB))
    host.file_bytes_max = 3 * MB
    trunk = [mirror.commit(MAIN, chance.randrange(MB)) for _ in range(5)]
    for number in range(12):
        branch = f"refs/heads/{chance.choice(('fix', 'team/a', 'x'))}-{number}"
        mirror.put(branch, chance.choice(trunk))
        for _ in range(chance.randint(1, 3)):
            size, file_bytes = chance.choices((0, MB // 10, 2 * MB, 5 * MB), (8, 6, 2, 1), k=2)
            mirror.commit(branch, size + 100, file_bytes=file_bytes)
    branches = sorted(mirror.refs.keys() - {MAIN})
    for number in range(20):
        mirror.put(f"refs/tags/v{number}", chance.choice(sorted(host.commits)))

    side = sorted(host.commits.keys() - set(trunk))
    host.protected = set(chance.sample(sorted(mirror.refs.keys() - {MAIN}), 4))
    host.secrets = set(chance.sample(side, 2))
    host.unreadable = set(chance.sample(side, chance.randint(0, 1)))
    host.stalling = set(chance.sample(branches, 1)) if chance.random() < 0.2 else set()
    return mirror


def is_acceptable(mirror, ref):
    host = mirror.host
    commits = host.history([mirror.refs[ref]])
    return (
        ref not in host.protected | host.stalling
        and (host.secrets | host.unreadable).isdisjoint(commits)
        and all(host.bytes_of([each]) <= host.push_bytes_max for each in commits)
        and all(each.size_bytes <= host.file_bytes_max for each in host.files_of(commits))
    )


@simulated
async def check_seed(seed, events):
    chance = random.Random(seed)
    mirror = random_mirror(chance)
    host = mirror.host
    branches = [ref for ref in mirror.refs if ref.startswith("refs/heads/")]
    extended = set()
    while host.now < HOUR_S - 120:
        if refused := sorted(extended & mirror.behind):
            mirror.amend(chance.choice(refused))
            events["amend"] += 1
        branch = chance.choice(branches)
        mirror.commit(branch)
        extended.add(branch)
        mirror.commit(MAIN)
        events["commit during a stall"] += host.is_stalled
        await mirror.run(LAG_S_MAX)
        assert MAIN not in mirror.behind, f"{seed=}"
        await mirror.run(120 - LAG_S_MAX)
    assert host.wasted_bytes <= 5 * sum(host.refused.values()), f"{seed=}"

    await mirror.run(3 * HOUR_S if host.stalling else 120)
    assert not [ref for ref in mirror.behind if is_acceptable(mirror, ref)], f"{seed=}"
    assert host.files_of(host.history(host.theirs.values())) <= host.files, f"{seed=}"

    host.accept_everything()
    await mirror.run(1.25 * HOUR_S)
    assert host.theirs == mirror.refs | THEIR_OWN, f"{seed=}"
    assert mirror.error is None, f"{seed=}"
    events.update(host.refusals)


@pytest.mark.parametrize("seeds", [20, pytest.param(200, marks=pytest.mark.long)])
def test_everything_acceptable_arrives_and_the_rest_follows_once_the_cause_is_gone(seeds):
    events = Counter()
    for seed in range(seeds):
        check_seed(seed, events)
    refusals = ("file", "size", "stall", "protected", "secret", "unreadable")
    assert all(events[each] for each in (*refusals, "amend", "commit during a stall")), events


@pytest.mark.parametrize("ref", [MAIN, TOPIC])
@simulated
async def test_amending_the_tip_does_not_multiply_the_uploads_of_a_refused_history(ref):
    mirror = Mirrored()
    mirror.host.secrets.add(mirror.commit(ref, 2 * MB))
    mirror.commit(ref)
    for _ in range(60):
        mirror.amend(ref)
        await mirror.run(60)
        assert f"the target refuses {ref} (secret)" in str(mirror.error)
    assert mirror.host.wasted_bytes <= 5 * 2 * MB


@pytest.mark.parametrize("ref", [MAIN, TOPIC])
@simulated
async def test_a_first_amend_that_removes_the_secret_arrives_at_once(ref):
    mirror = Mirrored()
    mirror.commit(ref, 2 * MB)
    mirror.host.secrets.add(mirror.commit(ref))
    await mirror.run(60)
    assert mirror.behind
    mirror.amend(ref)
    await mirror.run(3)
    assert not mirror.behind


@pytest.mark.parametrize("refs", [[MAIN], [TOPIC], [TOPIC, "refs/tags/v1"]])
@pytest.mark.parametrize("size_bytes", [100, MB])
@simulated
async def test_a_mirror_is_current_within_30_s_of_each_passing_refusal(refs, size_bytes):
    mirror = Mirrored()
    for _ in range(5):
        mirror.host.protected = set(refs)
        tip = mirror.commit(refs[0], size_bytes)
        for ref in refs[1:]:
            mirror.put(ref, tip)
        await mirror.run(1)
        assert mirror.behind
        mirror.host.accept_everything()
        await mirror.run(29)
        assert not mirror.behind


@pytest.mark.parametrize("file_bytes", [0, MB])
@simulated
async def test_a_first_refusal_after_server_errors_is_not_taken_for_a_lasting_one(file_bytes):
    mirror = Mirrored()
    host = mirror.host
    host.is_broken = True
    mirror.commit(MAIN, MB, file_bytes=file_bytes)
    await mirror.run(300)
    host.is_broken = False
    host.protected.add(MAIN)
    host.file_bytes_max = 0
    while host.refusals.keys() == {"broken"}:
        await mirror.run(1)
    host.accept_everything()
    await mirror.run(30)
    assert not mirror.behind


@simulated
async def test_the_pause_grows_while_a_refusal_is_repeated():
    mirror = Mirrored()
    mirror.host.protected.add(MAIN)
    mirror.commit(MAIN, MB)
    uploads = []
    for until_s in (5, 30, 300, 1800, HOUR_S):
        await mirror.run(until_s - mirror.host.now)
        uploads.append(mirror.host.refusals.total())
    assert uploads == [1, 2, 3, 3, 4]


@pytest.mark.parametrize("file_bytes", [0, MB])
@simulated
async def test_the_delay_after_server_errors_is_no_longer_than_they_have_lasted(file_bytes):
    mirror = Mirrored()
    mirror.host.is_broken = True
    mirror.commit(MAIN, MB, file_bytes=file_bytes)
    for number in range(10):
        mirror.put(f"refs/tags/v{number}", mirror.commit(MAIN))
        await mirror.run(40)
    assert 4 <= mirror.host.refusals["broken"] <= 2 * 6  # main and one tag, with doubling pauses
    mirror.host.accept_everything()
    await mirror.run(400)
    assert not mirror.behind


@simulated
async def test_a_small_refused_push_of_the_default_branch_is_repeated_once_for_each_commit():
    mirror = Mirrored()
    mirror.host.protected.add(MAIN)
    for _ in range(2 * PUSHES_MAX):
        mirror.commit(MAIN)
        await mirror.run(5)
    assert mirror.host.refusals == {"protected": 2 * PUSHES_MAX}


@simulated
async def test_a_deletion_that_git_finds_ambiguous_names_the_other_ref_and_waits_alone():
    mirror = Mirrored()
    theirs = mirror.host.theirs
    namesake = f"refs/tags/{TOPIC}"
    mirror.commit(TOPIC)
    mirror.commit("refs/heads/other")
    await mirror.run(3)
    theirs[namesake] = theirs[TOPIC]
    mirror.put(TOPIC, None)
    mirror.put("refs/heads/other", None)
    await mirror.run(3)
    assert theirs.keys() == {TOPIC, namesake}
    assert f"the target also has {namesake}" in str(mirror.error)
    assert not mirror.error.cause.is_transient

    del theirs[namesake]
    await mirror.run(60)
    assert not theirs


@simulated
async def test_neither_tags_nor_new_commits_multiply_the_uploads_of_a_refused_history():
    mirror = Mirrored()
    host = mirror.host
    mirror.put("refs/tags/before", mirror.commit(MAIN, MB // 10))
    host.secrets.add(mirror.commit(MAIN, 2 * MB))
    for number in range(30):
        mirror.put(f"refs/tags/v{number}", mirror.commit(MAIN))
    await mirror.run(1)
    assert host.refusals.total() == 1
    assert "the target refuses refs/heads/main (secret)" in str(mirror.error)

    for number in range(60):
        mirror.put(f"refs/heads/new-{number}", mirror.commit(MAIN))
        await mirror.run(60)
        assert "refs/tags/before" in host.theirs
    assert host.wasted_bytes <= 5 * 2 * MB

    mirror.commit(MAIN, 2 * MB, onto=mirror.refs["refs/tags/before"])
    await mirror.run(3)
    assert MAIN not in mirror.behind


@simulated
async def test_protected_tags_cost_few_pushes_and_delay_no_new_ref():
    mirror = Mirrored()
    host = mirror.host
    first = mirror.commit(MAIN)
    host.protected = {f"refs/tags/v{number}" for number in range(400)}
    for ref in (*host.protected, "refs/tags/nightly"):
        mirror.put(ref, first)
    await mirror.run(HOUR_S)
    assert host.refusals.total() <= PUSHES_MAX + HOUR_S / PUSH_EVERY_S

    host.protected.add("refs/tags/v400")
    mirror.put("refs/tags/v400", mirror.commit(TOPIC))
    await mirror.run(3)
    assert mirror.behind == host.protected


@simulated
async def test_a_branch_with_the_history_of_a_protected_one_arrives_at_once():
    mirror = Mirrored()
    mirror.host.protected.add(MAIN)
    mirror.commit(MAIN, MB)
    await mirror.run(2 * HOUR_S)
    mirror.commit(TOPIC)
    await mirror.run(3)
    assert mirror.behind == {MAIN}


@simulated
async def test_a_refused_file_is_named_and_is_sent_four_times_in_an_hour():
    mirror = Mirrored()
    mirror.host.file_bytes_max = MB
    mirror.commit(TOPIC, file_bytes=2 * MB)
    await mirror.run(1)
    assert "video.bin (1000000000) holds back refs/heads/topic: it is too" in str(mirror.error)
    for number in range(60):
        mirror.put(f"refs/tags/v{number}", mirror.commit(TOPIC))
        await mirror.run(60)
    assert mirror.host.refusals == {"file": 4}


@simulated
async def test_a_push_that_lacked_a_file_is_repeated_as_soon_as_the_file_is_uploaded():
    mirror = Mirrored()
    mirror.host.requires_files = True
    mirror.commit(MAIN, MB, file_bytes=MB)
    name, file = mirror.stored.popitem()
    await mirror.run(60)
    assert "gitquorum lfs missing acme/web" in str(mirror.error)
    mirror.stored[name] = file
    await mirror.run(15)
    assert not mirror.behind


@simulated
async def test_the_advice_for_a_refused_deletion_mentions_the_default_branch():
    mirror = Mirrored()
    tip = mirror.commit("refs/heads/master")
    await mirror.run(3)
    mirror.host.protected.add("refs/heads/master")
    mirror.put(MAIN, tip)
    mirror.put("refs/heads/master", None)
    await mirror.run(3)
    assert not mirror.behind
    assert "if it is the default branch there" in str(mirror.error)
