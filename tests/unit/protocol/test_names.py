"""Which names are valid, in every interface. Each rule is tested with a name that violates it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.protocol.model.names import (
    BadIdentifier,
    BadRefName,
    BadRepositoryName,
    RepositoryName,
    check_digest,
    check_node_id,
    check_oid,
    check_owner,
    check_ref_format,
    check_repo_id,
    check_txn_id,
    check_writable_ref,
)


@pytest.mark.parametrize(
    "text",
    ["alice/project", "A/b", "0/9", "a/.github", "a/_infra", "a.b-c_d/e.f", "a/" + "x" * 100],
)
def test_valid_repository_names_are_accepted(text: str) -> None:
    assert str(RepositoryName.parse(text)) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "/",
        "a",
        "a/",
        "/a",
        "a/b/c",
        ".a/b",
        "-a/b",
        "_a/b",
        "a/b..c",
        "a..b/c",
        "a/b.git",
        "a/b.GIT",
        "a/b.lock",
        "a.git/b",
        "a/" + "x" * 101,
        "a b/c",
        "a/b\n",
        "ä/b",
        "a/b\x00",
        "../b",
        "a/..",
        "a/.",
        "a/.git",
        "a/.lock",
        "a/.b.",
        "a/-b",
        ".journal/b",
        "a\\b/c",
        "a/%2e%2e",
    ],
)
def test_invalid_repository_names_are_refused(text: str) -> None:
    with pytest.raises(BadRepositoryName):
        RepositoryName.parse(text)


@pytest.mark.parametrize("text", ["a/b.", "a./b"])
def test_a_trailing_dot_is_allowed_only_in_existing_names(text: str) -> None:
    assert check_repo_id(text) == text
    with pytest.raises(BadRepositoryName, match="end in a dot"):
        RepositoryName.new(text)


def test_names_that_differ_only_by_case_share_one_register() -> None:
    assert RepositoryName.parse("Alice/Project").key == RepositoryName.parse("alice/project").key
    with pytest.raises(BadRepositoryName):
        check_repo_id("Alice/Project")


def test_an_owner_name_is_validated_like_the_owner_part_of_a_repository_name() -> None:
    assert check_owner("acme-2") == "acme-2"
    for text in ("", "acme/web", "a b", "acme.git", "acme.", "Acme"):
        with pytest.raises(BadRepositoryName):
            check_owner(text)


@pytest.mark.parametrize(
    "text",
    [
        "refs/heads/main",
        "refs/tags/v1.0",
        "refs/notes/commits",
        "refs/heads/a/b/c",
        "refs/heads/ä",
        "refs/heads/@",
    ],
)
def test_valid_refs_are_accepted(text: str) -> None:
    assert check_writable_ref(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "HEAD",
        "main",
        "refs/heads",
        "refs/heads/",
        "refs/heads//a",
        "refs/heads/a..b",
        "refs/heads/.a",
        "refs/heads/a.",
        "refs/heads/a.lock",
        "refs/heads/a.lock/b",
        "refs/heads/a b",
        "refs/heads/a~b",
        "refs/heads/a^b",
        "refs/heads/a:b",
        "refs/heads/a?b",
        "refs/heads/a*b",
        "refs/heads/a[b",
        "refs/heads/a\\b",
        "refs/heads/a@{b",
        "refs/heads/a\x7fb",
        "refs/heads/a\tb",
        "refs/heads/a\nb",
        "refs/heads/\ud800",
        "refs/heads/" + "x" * 1024,
    ],
)
def test_refs_that_are_invalid_in_git_are_refused(text: str) -> None:
    with pytest.raises(BadRefName):
        check_ref_format(text)


@pytest.mark.parametrize(
    "text",
    [
        "refs/replace/" + "0" * 40,
        "refs/remotes/origin/main",
        "refs/stash/x",
        "refs/Heads/main",
        "refs/REPLACE/x",
        "refs/home/a",
        "refs/conflicts/a",
    ],
)
def test_refs_outside_the_writable_namespaces_are_refused(text: str) -> None:
    with pytest.raises(BadRefName):
        check_writable_ref(text)


def test_the_refusal_of_refs_pull_does_not_blame_another_server() -> None:
    with pytest.raises(BadRefName, match="it is reserved for pull requests"):
        check_writable_ref("refs/pull/1/head")


@pytest.mark.parametrize("check", [check_node_id, check_txn_id, check_oid, check_digest])
@pytest.mark.parametrize("text", ["", " ", "a\n", "x" * 200, "/", "A" * 40 + "\n"])
def test_invalid_identifiers_are_refused(check: object, text: str) -> None:
    assert callable(check)
    with pytest.raises(BadIdentifier):
        check(text)


@pytest.mark.slow
@given(st.text(max_size=80))
def test_a_parsed_name_is_safe_as_a_path(text: str) -> None:
    try:
        name = RepositoryName.parse(text)
    except BadRepositoryName:
        return
    assert ".." not in str(name)
    assert str(name).count("/") == 1
    assert not any(part.startswith(".") for part in str(name).split("/"))
