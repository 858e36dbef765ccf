"""The merge queue, the code owners, the unsent mail and the credentials of an earlier release keep
working, in its cluster and in one that is restored from its backup."""

import re
from contextlib import closing, contextmanager
from dataclasses import replace

import pytest

from tests.compatibility import level_6, level_9, metadata, past_clock, receiver
from tests.compatibility.checks import check_no_data_was_given_up, check_proofs, clone
from tests.compatibility.fixtures import TIMEOUT_S, having, restricted, unpack
from tests.compatibility.level_8 import APP, AUTHOR, REVIEWER, acting_as
from tests.compatibility.level_9 import OWNER, QUEUE, page_of, path_of
from tests.support.cluster.wall_clock import compiler
from tests.support.fakes.mail import MailSink
from tests.support.waiting import wait

UNSENT = {
    (AUTHOR, "landed"),
    (AUTHOR, "failed"),
    (AUTHOR, "owned"),
    (REVIEWER, "unapproved"),
    (OWNER, "owned"),
}
"""Who has yet to be told of which pull request."""

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.xdist_group("webhook port"),
    pytest.mark.skipif(not compiler(), reason="a clock in the past needs a C compiler"),
    pytest.mark.parametrize("release", having("queued")),
]


def test_the_queue_goes_on_before_and_after_the_cluster_is_finalized(release, tmp_path):
    with running(release, tmp_path) as (cluster, _, deliveries):
        first, second, third = (cluster.expected["pulls"][label] for label in QUEUE)
        check_refs(cluster)
        check_pulls(cluster, cluster.expected["answers"])
        check_kept_commits(cluster)

        level_9.report(cluster, first["candidate"])
        assert level_9.landed(cluster, first) == first["candidate"]
        assert level_9.landed(cluster, second) == second["candidate"]

        cluster.finalize()
        assert name_of_candidate(cluster, third).endswith(third["candidate"])
        level_9.report(cluster, third["candidate"])
        assert level_9.landed(cluster, third) == third["candidate"]

        unapproved = cluster.expected["pulls"]["unapproved"]
        level_9.approve(cluster, unapproved)
        level_9.candidate_of(cluster, unapproved)
        assert name_of_candidate(cluster, unapproved).endswith(third["candidate"])
        receiver.announcement(deliveries, "queue", check_lands(cluster, unapproved))
        owned = check_owner_is_needed(cluster)
        level_9.approve(cluster, owned, OWNER)
        assert check_lands(cluster, owned) == clone(cluster, 3, APP).tip()
        check_no_data_was_given_up(cluster)
        check_proofs(cluster)


def test_unsent_mail_is_sent_and_peoples_choices_hold(release, tmp_path):
    with running(release, tmp_path) as (cluster, sink, _):
        pulls = cluster.expected["pulls"]
        wait(lambda: told(cluster, sink) >= UNSENT, TIMEOUT_S, "the unsent mail arrives", 0.2)

        cluster.finalize()
        level_9.mention(cluster, pulls["muted"], REVIEWER)
        level_9.mention(cluster, pulls["first"], level_9.WITHOUT_MAIL)
        level_9.mention(cluster, pulls["first"], REVIEWER)
        wait(
            lambda: (REVIEWER, "first") in told(cluster, sink), TIMEOUT_S, "a new mail arrives", 0.2
        )
        assert (REVIEWER, "muted") not in told(cluster, sink)
        assert (REVIEWER, "mailed") not in told(cluster, sink)
        assert not sink.to(level_9.WITHOUT_MAIL)

        cookie = level_9.sign_in(cluster, cluster.expected["tokens"][REVIEWER])
        for label, waits in (("mailed", True), ("done", False)):
            page = level_9.visit(cluster, cookie, page_of(pulls[label])).body
            assert (b"Mark as done" in page) is waits, label
        assert level_9.visit(cluster, "", cluster.expected["unsubscribe"]).status == 200


def test_credentials_and_the_session_work_until_their_source_ends(release, tmp_path):
    with running(release, tmp_path) as (cluster, _, _):
        check_records(cluster)
        check_made_tokens(cluster)
        assert is_signed_in(cluster)
        cluster.finalize()
        check_made_tokens(cluster)
        # No sign-out could end the cookie of 0.10.0, so finalizing ends it.
        wait(lambda: not is_signed_in(cluster), TIMEOUT_S, "the session ends", 0.2)

        cluster.cli("token", "revoke", "parent", "--user", OWNER, "--revoke", "--yes")
        wait(lambda: working(cluster) == {"issued"}, TIMEOUT_S, "what it has made ends", 0.2)
        cluster.cli("user", "edit", level_9.ADMIN, "--no-admin", "--revoke", "--yes")
        wait(lambda: not working(cluster), TIMEOUT_S, "the issued token ends", 0.2)
        assert not cluster.records(1)[level_9.NEWCOMER].get("keys")


def test_the_backup_has_the_rule_and_the_pull_requests_but_starts_no_merge(release, tmp_path):
    with opened(release, tmp_path) as (cluster, sink, _):
        level_6.replace_with_empty_cluster(cluster)
        cluster.cli("backup", "verify", "backup")
        cluster.cli("restore", "backup")
        for label in (*QUEUE, "unapproved", "owned"):
            pull = cluster.expected["pulls"][label]
            ended = level_9.once(cluster, pull, lambda shown: shown["auto_merge_ended"])
            assert ended["cause"] == "restored", label
        check_pulls(cluster, without_automatic_merges(cluster.expected["answers"]))
        check_records(cluster)
        check_made_tokens(cluster)
        check_kept_commits(cluster)

        owned = check_owner_is_needed(cluster)
        assert not sink.mails
        level_9.approve(cluster, owned, OWNER)
        assert "owners" not in unmet(cluster, owned)


@contextmanager
def opened(release, folder):
    """Yields the stopped cluster, its mail server and its hooks' deliveries."""
    cluster = unpack(release, "queued", folder)
    clock = past_clock.starting_at(cluster.expected["stopped_at_s"], folder)
    with receiver.receiving() as deliveries, MailSink() as sink, closing(cluster):
        cluster.settings = receiver.SETTINGS | sink.environment | clock
        yield cluster, sink, deliveries


@contextmanager
def running(release, folder):
    with opened(release, folder) as (cluster, sink, deliveries):
        cluster.up()
        cluster.wait_ready()
        yield cluster, sink, deliveries


def check_refs(cluster):
    refs = clone(cluster, 2, APP, "--mirror").refs()
    assert refs == cluster.expected["repositories"][APP]["refs"]


def check_pulls(cluster, expected):
    found = restricted(level_9.answers(cluster, 2), expected)
    assert found == expected, metadata.difference(expected, found)


def without_automatic_merges(answers):
    """Omits the fields that change when an automatic merge ends."""
    changed = ("auto_merge", "auto_merge_ended", "merge_queue_entry", "updated_at")
    return {
        path: {key: value for key, value in answer.items() if key not in changed}
        if isinstance(answer, dict)
        else answer
        for path, answer in answers.items()
    }


def check_kept_commits(cluster):
    cluster.cli("repo", "sweep", APP, "--now", "--yes")
    pull = cluster.expected["pulls"]["closed-and-swept"]
    work = clone(cluster, 2, APP, "--single-branch")
    work.git("fetch", "origin", f"pull/{pull['number']}/head")
    assert work.tip("FETCH_HEAD") == pull["head"]


def name_of_candidate(cluster, pull):
    return cluster.read(1, path_of(pull))["merge_queue_entry"]["candidate"]["ref"]


def check_lands(cluster, pull):
    """Passes the pull request's candidate, and returns it."""
    candidate = level_9.candidate_of(cluster, pull)
    level_9.report(cluster, candidate)
    assert level_9.landed(cluster, pull) == candidate
    return candidate


def check_owner_is_needed(cluster):
    """Returns the pull request that lacks only a code owner's approval."""
    pull = cluster.expected["pulls"]["owned"]
    assert "owners" in unmet(cluster, pull)
    assert cluster.read(1, path_of(pull))["merge_queue_entry"] is None
    merge = acting_as(cluster, AUTHOR).served(1, f"{path_of(pull)}/merge", method="PUT", body={})
    assert merge.status == 405
    return pull


def unmet(cluster, pull):
    return [each["kind"] for each in cluster.read(1, path_of(pull))["unmet_requirements"]]


def told(cluster, sink):
    """Returns who has got a mail about which pull request."""
    labels = {str(pull["number"]): label for label, pull in cluster.expected["pulls"].items()}
    return {
        (mail["To"].partition("@")[0], labels[re.search(r"\(#(\d+)\)", mail["Subject"])[1]])
        for mail in list(sink.mails)
    }


def check_records(cluster):
    access = cluster.expected["access"]
    assert restricted(cluster.records(2), access) == access


def check_made_tokens(cluster):
    assert working(cluster) == cluster.expected["made"].keys() - {"stopped"}


def working(cluster):
    return {
        label
        for label, token in cluster.expected["made"].items()
        if replace(cluster, token=token).served(3, "/whoami").status == 200
    }


def is_signed_in(cluster):
    """The repository is private."""
    return level_9.visit(cluster, cluster.expected["session"], f"/{APP}", node=2).status == 200
