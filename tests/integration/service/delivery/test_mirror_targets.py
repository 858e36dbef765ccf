"""A mirror's target cannot send a node, or the token, anywhere else."""

from contextlib import asynccontextmanager
from dataclasses import replace
from hashlib import sha256

import pytest

from node.common.net.mirror_tokens import authorization
from node.common.ports.mirrors import Cause, MirrorFailed, Remote
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.protocol.model.object_format import ObjectFormat
from node.service.delivery.mirrors.targets import HttpTargets
from tests.support.fakes.canned_server import Server, answering

TOKEN = "secret-token"
FILE = LargeFile(Digest(sha256(b"large").hexdigest()), 5)
OTHER = LargeFile(Digest("0" * 64), 5)
REFS = "GET /acme/web.git/info/refs?service=git-receive-pack"
BATCH = "POST /acme/web.git/info/lfs/objects/batch"
SERVICE = b"001f# service=git-receive-pack\n0000"


@pytest.fixture
def hosts():
    with answering(Server()) as target, answering(Server()) as other:
        target.otherwise = other.otherwise = lambda asked: (200, {}, {})
        yield target, other


@asynccontextmanager
async def client(origins):
    targets = HttpTargets(origins)
    try:
        yield targets
    finally:
        await targets.close()


def remote_of(target):
    return Remote("copy", f"{target.url}/acme/web.git", TOKEN)


async def read(file):
    yield b"large"


async def upload(target, href, allowed, **fields):
    actions = {"upload": {"href": href, **fields}}
    target.answer(BATCH, 200, {"objects": [{"oid": FILE.sha256, "actions": actions}]})
    async with client(allowed) as targets:
        await targets.upload(remote_of(target), [FILE], read)


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (307, b"", Cause.TARGET_UNSUITABLE),
        (200, b"<html>Sign in</html>", Cause.TARGET_UNSUITABLE),
        (200, SERVICE, Cause.TARGET_UNSUITABLE),
        (200, SERVICE + b"0002", Cause.TARGET_UNSUITABLE),
        (200, SERVICE + b"0000", Cause.TARGET_UNSUITABLE),
        (401, b"", Cause.TOKEN_REFUSED),
        (404, b"", Cause.TARGET_ABSENT),
        (429, b"", Cause.TARGET_FAILED),
        (502, b"", Cause.TARGET_UNREACHABLE),
    ],
    ids=["redirect", "page", "cut-short", "malformed", "sha1", "401", "404", "429", "502"],
)
async def test_a_wrong_answer_is_never_taken_for_an_empty_repository(hosts, status, body, cause):
    target, other = hosts
    target.answer(REFS, status, body, Location=f"{other.url}/{TOKEN}")
    async with client([target.url, other.url]) as targets:
        with pytest.raises(MirrorFailed) as failed:
            await targets.refs(remote_of(target), ObjectFormat.SHA256)
    assert failed.value.cause is cause
    assert TOKEN not in str(failed.value)
    assert not other.asked


@pytest.mark.parametrize(
    ("status", "cause"), [(404, Cause.TARGET_ABSENT), (200, Cause.TOKEN_REFUSED)]
)
async def test_a_forbidden_push_means_a_missing_target_if_a_reader_finds_none(hosts, status, cause):
    target, _ = hosts
    target.answer(REFS, 403, b"Push to create is not enabled for users.")
    target.answer(REFS.replace("receive", "upload"), status, b"")
    async with client([target.url]) as targets:
        with pytest.raises(MirrorFailed) as failed:
            await targets.refs(remote_of(target), None)
    assert failed.value.cause is cause


async def test_large_files_go_only_to_an_allowed_origin_and_without_the_token(hosts):
    target, other = hosts
    with pytest.raises(MirrorFailed, match=f"{other.url}, which mirror_targets lacks"):
        await upload(target, f"{other.url}/file", [target.url])
    assert not other.asked

    await upload(target, f"{other.url}/file?signature=%2F", [target.url, other.url])
    (put,) = other.asked
    assert (put.path, put.body) == ("/file?signature=%2F", b"large")
    assert "Authorization" not in put.headers


@pytest.mark.parametrize(
    ("path", "header"),
    [
        ("/acme/web.git/info/lfs/file", authorization(TOKEN)),
        ("/acme/other.git/info/lfs/file", None),
        ("/acme/web.git/../other.git/file", None),
        ("/acme/web.git/%2e%2e/other.git/file", None),
    ],
)
async def test_the_token_goes_only_to_its_own_repository(hosts, path, header):
    target, _ = hosts
    await upload(target, target.url + path, [target.url])
    assert target.asked[-1].headers.get("Authorization") == header


async def test_what_the_target_says_is_one_printable_line_without_the_token(hosts):
    target, _ = hosts
    target.answer(BATCH, 422, {"message": f"\x1b[2J{TOKEN}\nis over quota" + "!" * 1000})
    async with client([target.url]) as targets:
        with pytest.raises(MirrorFailed) as failed:
            await targets.upload(remote_of(target), [FILE], read)
    assert r"\x1b[2J(token) is over quota" in str(failed.value)
    assert len(str(failed.value)) < 500


async def test_the_mirror_s_user_name_goes_with_the_token(hosts):
    target, _ = hosts
    target.answer(REFS, 200, SERVICE + b"0000")
    async with client([target.url]) as targets:
        await targets.refs(replace(remote_of(target), user="ada"), None)
    assert target.asked[0].headers["Authorization"] == "Basic YWRhOnNlY3JldC10b2tlbg=="


async def test_an_upload_address_may_name_a_user_and_ask_for_chunks(hosts):
    target, _ = hosts
    href = f"{target.url}/acme/web.git/info/lfs/file".replace("//", "//org@")
    await upload(target, href, [target.url], header={"transfer-encoding": "chunked"})
    headers = target.asked[-1].headers
    assert headers["Authorization"] == authorization(TOKEN)
    assert headers["Transfer-Encoding"] == "chunked"
    assert "Content-Length" not in headers


@pytest.mark.parametrize(
    ("lifetime", "batches"),
    [
        ({"expires_in": 1}, 2),
        ({"expires_at": "2001-01-01T00:00:00Z"}, 2),
        ({"expires_in": 3600, "expires_at": "2001-01-01T00:00:00Z"}, 1),
        ({"expires_at": "0001-01-01T00:00:00Z"}, 1),
    ],
)
async def test_an_expired_address_is_asked_for_again(hosts, lifetime, batches):
    target, other = hosts
    actions = {"upload": {"href": f"{other.url}/file", **lifetime}}
    objects = [{"oid": each.sha256, "actions": actions} for each in (FILE, OTHER)]
    target.answer(BATCH, 200, {"objects": objects})
    async with client([target.url, other.url]) as targets:
        await targets.upload(remote_of(target), [FILE, OTHER], read)
    assert len(target.asked) == batches
    assert len(other.asked) == 2


async def test_the_file_for_which_a_whole_batch_is_refused_is_found(hosts):
    def answer(asked):
        return 422 if OTHER.sha256.encode() in asked.body else 200, {"objects": []}, {}

    target, _ = hosts
    target.otherwise = answer
    async with client([target.url]) as targets:
        with pytest.raises(MirrorFailed) as failed:
            await targets.upload(remote_of(target), [FILE, OTHER], read)
    assert failed.value.file == OTHER.sha256
