"""Large files in a bucket that is down, slow or full, or that corrupts data."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from api.app import create_app
from api.git.smart_http import SmartHttp
from node.cluster.replica.transfer import bucket_copies
from node.common.ports.errors import BucketFailed, FileRefused, ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from node.records.catalog.restoration import Restoration
from node.storage.s3.client import Retries
from tests.support.asgi import ask
from tests.support.fakes.s3 import Bucket, bucket
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, stream
from tests.support.values.lfs import download, file_of, upload
from tests.support.waiting import until

LOGO = os.urandom(3_000_000)


@pytest.fixture
def server() -> Iterator[Bucket]:
    with bucket() as made:
        made.wants_signed_headers = True
        yield made


@pytest.fixture
async def cluster(server: Bucket, tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    async with InProcessCluster(disks=tmp_path, **server.settings) as made:
        await made.create()
        await until(
            lambda: not any(box.service.status.state().problem for box in made.boxes.values())
        )
        # The first check of the bucket runs in the background, and must not meet the faults that a
        # test injects.
        await until(
            lambda: (
                not any(box.service.status.state().lfs_store_problem for box in made.boxes.values())
            )
        )
        yield made


async def test_every_node_can_serve_a_file_from_the_bucket(
    cluster: InProcessCluster, tmp_path: Path
) -> None:
    assert (await upload(cluster, A, LOGO)).kind is OutcomeKind.COMMITTED
    assert [await download(cluster, node, LOGO, offset=at) for node, at in ((B, 0), (C, 9))] == [
        LOGO,
        LOGO[9:],
    ]
    assert not list(tmp_path.glob("*/.lfs"))


@pytest.mark.parametrize("fault", ["killed", "slow", "full", "damages"])
async def test_an_upload_is_refused_if_the_bucket_did_not_store_it(
    cluster: InProcessCluster, server: Bucket, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    if fault == "slow":
        monkeypatch.setattr("node.storage.s3.client.SILENCE_S", 0.5)
        server.slow_s = 60.0
    bucket = cluster[A].runtime.adapters.bucket
    await bucket.close()
    server.fault = fault
    with pytest.raises(BucketFailed):
        await upload(cluster, A, LOGO)
    await until(lambda: server.fired[fault])
    assert server.fired[fault] == 1
    assert len((await cluster.read(A)).files) == 0


@pytest.mark.long
async def test_corrupt_content_is_neither_stored_nor_served(
    cluster: InProcessCluster, server: Bucket
) -> None:
    server.verifies = False
    with pytest.raises(FileRefused):
        await upload(cluster, A, LOGO, pieces=stream(LOGO[::-1]))
    assert [key.rpartition("/")[2] for key in server.objects] == ["probe"]
    await upload(cluster, A, LOGO)
    server.fault = "rots"
    with pytest.raises(BucketFailed, match="damaged"):
        await download(cluster, B, LOGO)
    server.fault = ""
    assert await cluster[C].service.files.offer(
        await cluster.read(C), [file_of(LOGO)], by=Credential()
    ), "it may be sent again"


async def test_uploads_are_verified_by_download_if_the_bucket_ignores_checksums(server, tmp_path):
    server.verifies = False
    async with InProcessCluster((A,), disks=tmp_path, **server.settings) as cluster:
        await cluster.create()
        for content in (LOGO, b""):
            assert (await upload(cluster, A, content)).kind is OutcomeKind.COMMITTED
        server.fault = "damages"
        with pytest.raises(BucketFailed, match="differs from the upload"):
            await upload(cluster, A, b"icon")
        assert len((await cluster.read(A)).files) == 2


@pytest.mark.long
async def test_a_batch_request_returns_429_only_for_retryable_bucket_errors(
    cluster, server, monkeypatch
):
    monkeypatch.setattr(cluster[A].runtime.adapters.bucket._client, "_retries", Retries((0, 0)))
    await upload(cluster, A, b"logo")
    service = cluster[A].service
    config = cluster.config(A)
    app = create_app(service, config, smart_http=SmartHttp(service, config))
    named = [{"oid": file_of(b"logo").sha256, "size": 4}]

    async def batch():
        body = json.dumps({"operation": "upload", "objects": named}).encode()
        headers = {"Host": "localhost", "Content-Type": "application/vnd.git-lfs+json"}
        return await ask(app, "POST", f"/{NAME}.git/info/lfs/objects/batch", body, headers)

    server.overloaded = 2
    assert (await batch()).json["objects"] == named
    assert server.overloaded == 0
    server.overloaded = 3
    answer = await batch()
    assert answer.status == 429
    assert answer.headers["retry-after"] == "2"
    server.fault = "revoked"
    answer = await batch()
    assert answer.status == 503
    assert "403 InvalidAccessKeyId" in answer.json["message"]


async def test_the_files_of_a_batch_are_looked_up_concurrently():
    files = [file_of(bytes(size)) for size in range(3 * bucket_copies.LOOKUPS_MAX)]
    together = asyncio.Barrier(bucket_copies.LOOKUPS_MAX)

    async def has(file):
        await together.wait()
        return file.size_bytes % 2

    assert await bucket_copies.matching(files, has) == set(files[1::2])


async def test_offering_a_lost_file_for_upload_needs_no_permission_to_list_the_bucket(
    cluster, server
):
    server.fault = "unlisted"
    files = cluster[A].service.files
    await upload(cluster, A, b"logo")
    assert not await files.offer(await cluster.read(A), [file_of(b"logo")], by=Credential())
    server.objects.clear()
    assert await files.offer(await cluster.read(A), [file_of(b"logo")], by=Credential()) == {
        file_of(b"logo"): None
    }
    with pytest.raises(BucketFailed, match="403 AccessDenied to s3:ListBucket"):
        await cluster[A].service.bucket.prune("00", delete=False)


async def test_the_health_check_reports_revoked_permissions_until_they_are_restored(
    server, tmp_path, monkeypatch
):
    for name in ("CHECK_S", "RECHECK_S"):
        monkeypatch.setattr(f"node.service.lfs.in_bucket.{name}", 0.02)
    async with InProcessCluster((A,), disks=tmp_path, **server.settings) as cluster:
        await cluster.create()
        for server.fault, problem in (
            ("", ""),
            ("revoked", "the bucket answers 403 InvalidAccessKeyId"),
            ("", ""),
        ):
            await until(
                lambda problem=problem: (
                    cluster[A].service.status.state().lfs_store_problem == problem
                )
            )
        server.fault = "read-only"
        with pytest.raises(BucketFailed):
            await upload(cluster, A, b"logo")
        await until(lambda: server.fired["read-only"] > 2)
        assert "AccessDenied to s3:PutObject" in cluster[A].service.status.state().lfs_store_problem


async def test_the_right_bytes_are_served_even_if_the_store_ignores_a_range(cluster, server):
    await upload(cluster, A, LOGO)
    for server.range_start in (lambda asked: None, lambda asked: asked // 2):
        for offset in (0, 9, len(LOGO) - 1):
            assert await download(cluster, B, LOGO, offset=offset) == LOGO[offset:]
    server.range_start = lambda asked: asked + 1
    with pytest.raises(BucketFailed, match="another range"):
        await download(cluster, B, LOGO, offset=9)


async def test_an_expired_session_token_is_reported(server, tmp_path):
    server.token = "first-token"
    async with InProcessCluster(
        (A,), disks=tmp_path, **server.settings, lfs_session_token="first-token"
    ) as cluster:
        await cluster.create()
        await upload(cluster, A, b"logo")
        server.token = "second-token"
        with pytest.raises(BucketFailed, match=r"ExpiredToken.*set new ones"):
            await cluster[A].service.files.offer(
                await cluster.read(A), [file_of(b"logo")], by=Credential()
            )
        assert "have expired" in cluster[A].service.status.state().lfs_store_problem


async def test_renewed_credentials_are_used_without_a_restart(server, tmp_path):
    file = tmp_path / "credentials"
    keys = {"AccessKeyId": "key", "SecretAccessKey": "secret"}
    settings = {
        **server.settings,
        "lfs_access_key": "",
        "lfs_secret_key": "",
        "lfs_credentials_file": file,
    }
    profile = (
        "[other]\r\n; a comment\r\n[default]\r\nAWS_ACCESS_KEY_ID=key\r\naws_secret_access_key: "
        "100%\r\n"
    )
    async with InProcessCluster((A,), disks=tmp_path, **settings) as cluster:
        await cluster.create()
        with pytest.raises(BucketFailed, match="lfs_credentials_file cannot be read"):
            await upload(cluster, A, b"logo")
        for server.token, text in (
            ("a/b=", profile + "aws_session_token = a/b="),
            ("b", json.dumps({"Version": 1, **keys, "SessionToken": "b"})),
            ("c", json.dumps({"Credentials": {**keys, "SessionToken": "c"}})),
            ("c", ""),  # the other program is rewriting the file
        ):
            file.write_text(text)
            await upload(cluster, A, b"logo")
            assert await download(cluster, A, b"logo") == b"logo"
        server.token = "d"
        for text, reason in (
            (
                profile + "aws_session_token = c",
                "have expired; write new ones to lfs_credentials_file",
            ),
            ("aws_secret_access_key = secret", "is neither an AWS credentials file nor JSON"),
            (profile + "aws_session_token = d\n  e", "has a key or token with invalid characters"),
            ("[profile default]", r"has no profile \[default]"),
        ):
            file.write_text(text)
            with pytest.raises(BucketFailed, match=f"{reason}$"):
                await download(cluster, A, b"logo")


@pytest.mark.long
async def test_only_old_unreferenced_files_are_pruned(
    cluster: InProcessCluster, server: Bucket
) -> None:
    prefix = file_of(b"logo").sha256[:2]
    bucket = cluster[B].service.bucket
    for _ in range(3):  # each upload gets its own key
        await upload(cluster, A, b"logo")
    for node in cluster.nodes:  # A lagging node would still list an earlier upload.
        await cluster.read(node)
    fork = RepositoryName("ada", "fork")
    await cluster[A].service.forks.fork(NAME, fork, by=Credential(), key=None)
    await cluster.delete()
    await asyncio.sleep(0.5)
    before = server.put_at
    server.put_at = "2999-01-01T00:00:00.000Z"
    assert await bucket.prune(prefix, delete=True) == []
    server.put_at = before
    cluster.network.down.add(C)
    with pytest.raises(ReadUnavailable, match="node-3"):
        await bucket.prune(prefix, delete=True)
    cluster.network.down.clear()
    assert [len(await bucket.prune(prefix, delete=delete)) for delete in (False, True, True)] == [
        2,
        2,
        0,
    ]
    assert await download(cluster, A, b"logo", fork) == b"logo"


@pytest.mark.long
async def test_a_restored_cluster_deletes_no_file_until_it_has_taken_over(
    cluster: InProcessCluster,
) -> None:
    prefix = file_of(b"logo").sha256[:2]
    for _ in range(2):  # the first upload is then unreferenced, like a file of another cluster
        await upload(cluster, A, b"logo")
    await cluster[A].service.restorations.begin(Restoration(), by=Credential())
    for node in cluster.nodes:
        await cluster.read(node)
    with pytest.raises(FileRefused, match="gitquorum take-over"):
        await cluster[B].service.bucket.prune(prefix, delete=True)
    await cluster[A].service.restorations.take_over(by=Credential())
    assert len(await cluster[B].service.bucket.prune(prefix, delete=True)) == 1


@pytest.mark.long
async def test_recent_files_are_not_pruned_even_if_the_node_clock_is_ahead(
    cluster: InProcessCluster, server: Bucket
) -> None:
    await upload(cluster, A, b"logo")
    await cluster.delete()
    await cluster.create()
    for node in cluster.nodes:
        await cluster.read(node)
    server.put_at = datetime.fromtimestamp(cluster[A].clock.wall_ms() / 1000, UTC).isoformat()
    for node, pruned in ((B, 0), (C, 1)):
        cluster[node].clock.ahead_ms = 30 * 86_400_000
        assert (
            len(await cluster[B].service.bucket.prune(file_of(b"logo").sha256[:2], delete=True))
            == pruned
        )
