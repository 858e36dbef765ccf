"""Tests who can write the cluster's lists, and what is disclosed by renames and invitations."""

import pytest

from api.rest.repositories.reads import RepositoryRoutes
from node.cli.deploy import authority
from node.cluster.membership.welcome import welcome
from node.common.crypto.certificates import AUTHORITY_NAME
from node.protocol.model.ids import ZERO_OID
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import AccessRefused
from node.records.catalog.repositories import entry_tag
from node.service.access.authorizer import EVERYBODY
from node.service.write.command import Command
from tests.support.in_process.accounts import TARGET, WEB, account, with_web
from tests.support.in_process.names import committed
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, push_to, simulated


@simulated
async def test_clients_cannot_write_the_repository_list_even_in_an_open_cluster():
    async with with_web(access="open") as (cluster, client):
        removal = Command(entry_tag(WEB), client.service.access.refs[entry_tag(WEB)].oid, ZERO_OID)
        for attempt in (
            lambda: push_to(client.service, ACCESS_REPOSITORY, [removal], by=client.by),
            lambda: client.service.writes.start_gc(ACCESS_REPOSITORY, by=client.by, now=True),
            lambda: client.create(ACCESS_REPOSITORY.key),
            lambda: client.delete(ACCESS_REPOSITORY.key),
            lambda: client.rename(WEB, ACCESS_REPOSITORY.key),
        ):
            with pytest.raises(AccessRefused, match="reserved"):
                await attempt()
        assert await client.main(WEB) == 1
        routes = RepositoryRoutes(client.service, cluster.config(A))
        listed = await routes._readable(EVERYBODY, "", 10)
        assert [each.name for each in listed] == [WEB]


@pytest.mark.parametrize(("keep_access", "shown"), [(False, []), (True, [("sales/secret",)])])
@simulated
async def test_a_hook_follows_a_transfer_only_if_access_is_kept(keep_access, shown):
    async with with_web(access="tokens", hook_targets=[TARGET]) as (cluster, client):
        bob = await account(cluster, "bob")
        await client.service.edits.edit(OPERATOR, {WEB: {"grants": {"bob": "admin"}}})
        await bob.service.hooks.add(bob.by, "ci", TARGET, [WEB])
        committed(await client.rename(WEB, "sales/secret", keep_access=keep_access))
        assert [each.hook.repos for each in await bob.service.hooks.states(bob.by)] == shown


@pytest.mark.parametrize(("issuer", "shared"), [(AUTHORITY_NAME, True), ("our authority", False)])
async def test_an_invitation_includes_the_ca_key_only_if_the_cluster_created_the_ca(
    tmp_path, monkeypatch, issuer, shared
):
    monkeypatch.setattr("node.common.crypto.authority.AUTHORITY_NAME", issuer)
    authority.create(tmp_path)
    authority.issue(tmp_path, ["localhost"])
    async with InProcessCluster((A,)) as cluster:
        config = cluster.config(A).model_copy(
            update={"tls_certificate": tmp_path / authority.CERTIFICATE}
        )
        assert (authority.CA_KEY in welcome(config, ()).files) == shared
