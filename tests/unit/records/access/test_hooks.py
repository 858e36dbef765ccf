"""Tests the validation of a hook's record, especially its URL."""

import json
from urllib.parse import urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st
from yarl import URL

from node.protocol.model.ids import RefName
from node.records.access.hooks.hooks import split_url
from node.records.access.records import RecordRefused, decode, for_logs, name_of, tag_of
from tests.support.values.access import access

HOOK = {"url": "https://ci.example.org/s3cr3t", "repos": ["acme/*"], "by": "ada", "since": 5}


@pytest.mark.parametrize(
    "url",
    [
        "https://ci.example.org@evil.org/",
        "https://ci.example.org:443@evil.org/",
        "https://user:s3cr3t@ci.example.org/",
        "https://ci.example.org\\@evil.org/",
        "https://ci.example.org#@evil.org/",
        "https://ci.example.org?@evil.org/",
        "https://ci.example.org%2f@evil.org/",
        "https://ci.example.org\t.evil.org/",
        "https://ci.example.org/s3cr3t\r\nHost: evil.org",
        "https://ci.example.org/\n",
        "https://ci.example.org/a b",
        "https://ci.example.org/%zz",
        "https://ci.example.org。evil.org/",
        "https://cı.example.org/",
        "https://ci.example.org:４４３/",
        "https://ci.example.org:0/",
        "https://ci.example.org:65979/",
        "https://[::1%25eth0]/",
        "https:///ci.example.org",
        " https://ci.example.org/",
        "//ci.example.org/",
        "file:///etc/passwd",
        "https://ci.example.org/" + "s3cr3t" * 400,
    ],
    ids=lambda url: url[:50],
)
def test_an_ambiguous_url_is_refused_without_being_echoed(url: str) -> None:
    with pytest.raises(RecordRefused, match="write the URL as") as refused:
        decode("hook:ci", json.dumps({**HOOK, "url": url}).encode())
    assert "s3cr3t" not in str(refused.value)


@given(
    st.lists(
        st.sampled_from([*"/@:?#\\.%[]; ", "//", "%2f", "..", "evil.org", "443", "80"]), max_size=6
    )
)
def test_urllib_and_yarl_agree_on_the_host_and_port_of_a_hook_url(pieces: list[str]) -> None:
    try:
        target, path = split_url("https://ci.example.org" + "".join(pieces))
    except ValueError:
        return
    meant = urlsplit(target)
    used = URL(target + path, encoded=True)
    assert used.host == meant.hostname
    assert used.port == (meant.port or 443)
    assert used.user is None


@pytest.mark.parametrize(
    "fields",
    [
        {"repos": []},
        {"repos": ["acme/w*"]},
        {"repos": ["*/web"]},
        {"repos": ["Acme/*"]},
        {"by": "*"},
        {"since": -1},
        {"x": 1},
    ],
    ids=str,
)
def test_an_invalid_hook_record_is_treated_as_unreadable(fields: dict[str, object]) -> None:
    state = access({"hook:ci": {**HOOK, **fields}})
    assert state.hooks == {}
    assert list(state.unreadable) == ["refs/tags/hook/ci"]


def test_the_path_of_a_hook_url_is_not_logged() -> None:
    assert name_of(tag_of("hook:ci")) == "hook:ci"
    state = access({"hook:ci": HOOK, "ci": {"kind": "user"}})
    assert for_logs(state.hooks["hook:ci"])["url"] == "https://ci.example.org"
    after = state.updated({RefName("refs/tags/hook/ci"): None})
    assert after.hooks == {}
    assert list(after.records) == ["ci"]
