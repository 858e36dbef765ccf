"""What a push with git asks of a proposal."""

import pytest

from node.common.ports.errors import EditRefused
from node.records.pulls.destinations import (
    Options,
    ToNumber,
    ToTopic,
    check_topic,
    destination_of,
    title_and_body,
)
from node.records.pulls.edits import checked_title

REFS = {"refs/heads/main", "refs/heads/release/1.0", "refs/tags/v1"}


@pytest.mark.parametrize(
    ("ref", "option", "destination"),
    [
        ("refs/for/main/fix", "", ToTopic("main", "fix")),
        ("refs/for/main/fix", "other", ToTopic("main", "fix")),
        ("refs/for/main", "docs/typo", ToTopic("main", "docs/typo")),
        ("refs/for/release/1.0/docs/typo", "", ToTopic("release/1.0", "docs/typo")),
        ("refs/for/main/main", "", ToTopic("main", "main")),
        ("refs/pull/12/head", "", ToNumber(12)),
    ],
)
def test_a_ref_names_a_base_and_a_topic(ref, option, destination):
    assert destination_of(ref, option, REFS) == destination


@pytest.mark.parametrize(
    ("ref", "advice"),
    [
        ("refs/for/main", "push to refs/for/main/TOPIC"),
        ("refs/for/release/fix", "push to refs/for/BRANCH/TOPIC"),
        ("refs/for/v1/fix", "push to refs/for/BRANCH/TOPIC"),
        ("refs/for/main/\udcff", "must be UTF-8"),
        ("refs/pull/0/head", "push to refs/pull/N/head"),
        ("refs/pull/1/merge", "push to refs/pull/N/head"),
    ],
)
def test_another_ref_is_refused_with_advice(ref, advice):
    with pytest.raises(EditRefused, match=advice):
        destination_of(ref, "", REFS)


@pytest.mark.parametrize("topic", ["a b", "a:b", "x" * 201, "../main", ""])
def test_a_topic_must_fit_into_a_ref(topic):
    with pytest.raises(EditRefused, match="topic"):
        check_topic(ToTopic("main", topic))


@pytest.mark.parametrize(
    "topic", ["tags/v1", "remotes/origin/main", "refs/replace/1", "Origin/main", "-f", "HEAD"]
)
def test_a_topic_can_name_only_a_new_branch_of_a_reviewers_clone(topic):
    with pytest.raises(EditRefused, match="misread"):
        check_topic(ToTopic("main", topic))
    check_topic(ToTopic("main", f"fix/{topic}"))


@pytest.mark.parametrize(
    ("given", "options"),
    [
        ([b"ci.skip", b"title="], Options()),
        ([b"force-push"], Options(force=True)),
        ([b"force-push=False"], Options()),
        ([b"topic=fix", b"title=a=b"], Options("fix", "a=b")),
        ([b"description={base64}b25lCnR3bw=="], Options(description="one\ntwo")),
        ([b"description={base64}?"], Options(description="{base64}?")),
    ],
)
def test_the_options_are_giteas(given, options):
    assert Options.parse(given) == options


def test_a_mistyped_force_is_refused():
    with pytest.raises(EditRefused, match="true or false"):
        Options.parse([b"force-push=please"])


@pytest.mark.parametrize("subject", ["x" * 300, "a\tb\x1b[0m\r"])
def test_any_subject_gives_a_valid_title(subject):
    title, body = title_and_body(f"{subject}\n\nWhy.\n")
    assert checked_title(title) == title
    assert body == "Why."
