"""The home region applies an outpost's push even if the credential has expired.
A revoked credential causes a conflict (H6)."""

from contextlib import nullcontext
from datetime import timedelta
from unittest.mock import patch

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.ports.objects import EMPTY_PACK
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import conflict_of
from node.protocol.unset import UNSET
from node.records.access import parts
from node.records.access.rules import Credential, Login
from node.service.records import access_edits
from node.service.records.access_edits import TokenRequest
from node.service.write.command import Command
from node.service.write.pusher import ClientPusher
from tests.support.in_process.outposts import WEB, resolved, world
from tests.support.in_process.runtime import OPERATOR, A, push_to


async def token(w, name, holder=WEB, *, may="write", days=None, rotate=False, **limits):
    made = await w.site.service.edits.create_token(
        OPERATOR, TokenRequest(holder, name, may, days, rotate, **limits)
    )
    return Credential.of(made.secret)


async def key(w, name, **fields):
    line = (
        Ed25519PrivateKey.generate()
        .public_key()
        .public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
        .decode()
    )
    await w.site.edit({"bob": {"keys": {name: {"key": line, **fields}}}})
    return Credential(key=fingerprint_of_line(line))


async def push_branches(w, credentials):
    """Creates a branch at the outpost with each credential."""
    service = w.cluster[w.leader()].service
    name = service.access.nearest(await resolved(w, w.leader()))
    assert name.outpost
    for branch, by in credentials.items():
        outcome = await push_to(
            service, name, [Command(f"refs/heads/{branch}", ZERO_OID, w.first)], EMPTY_PACK, by=by
        )
        assert outcome.kind is OutcomeKind.COMMITTED, outcome
    return outcome.change.requests[0]


async def arrived(w):
    """Returns the new branches in the home region, and the branches that were stored as
    conflicts."""
    refs = (await w.equal()).keys() - {"refs/heads/main"}
    conflicts = {ref for ref in refs if ref.startswith("refs/conflicts/")}
    names = refs - conflicts, (conflict_of(ref)[1] for ref in conflicts)
    return tuple({ref.removeprefix("refs/heads/") for ref in each} for each in names)


@pytest.mark.parametrize(
    ("stamped", "inline"),
    [
        pytest.param(True, 100, id="usual"),
        pytest.param(True, 1, id="tokens in parts"),
        pytest.param(False, 100, id="old history", marks=[pytest.mark.slow, pytest.mark.long]),
    ],
)
async def test_the_cleanup_of_an_expired_token_is_not_a_revocation(
    tmp_path, monkeypatch, stamped, inline
):
    monkeypatch.setattr(parts, "INLINE_MAX", inline)
    async with world(tmp_path) as w:
        await w.add_outpost()
        await w.site.edit({"eve": {"kind": "user"}, "acme": {"members": {"eve": "write"}}})
        access = w.site.service.access
        today = access.now.date().isoformat()
        good = {
            "cleaned": await token(w, "cleaned", minutes=1),
            "ci/reused": await token(w, "reused", minutes=1, refs=("refs/heads/ci/*",)),
            "left-over": await token(w, "left-over", "bob", minutes=1),
            "key": await key(w, "old-key", ends=today),
            "rotated": await token(w, "rotated", "bob"),
        }
        bad = {
            "revoked": await token(w, "revoked", minutes=1),
            "revoked-late": await token(w, "late", "bob", days=1),
            "revoked-after-rotation": await token(w, "leaked", "bob"),
            "removed-key": await key(w, "stolen", ends=today),
            "removed-account": await token(w, "job", "eve", minutes=1),
            "removed-account-too": await token(w, "other-job", "eve", minutes=1),
            "protected": await token(w, "protected", minutes=1),
        }
        with w.paused():
            unrecorded = property(lambda _: UNSET, lambda *_: None)
            as_of_old = patch.object(ClientPusher, "access_version", unrecorded, create=True)
            with nullcontext() if stamped else as_of_old:
                assert bool((await push_branches(w, good | bad)).access_version) == stamped
            for name in ("rotated", "rotated", "leaked"):
                await token(w, name, "bob", rotate=True)
            await w.site.edit(
                {
                    WEB: {
                        "tokens": {"revoked": None},
                        "protect": {"refs/heads/protected": {"push": ["bob"]}},
                    }
                }
            )
            await w.site.edit({"bob": {"tokens": {"leaked~": None}, "keys": {"stolen": None}}})
            await w.site.service.names.rename(
                await resolved(w), RepositoryName.parse("acme/shop"), by=OPERATOR
            )

            for node in w.regions:
                w.cluster[node].clock.ahead_ms += 3 * 86_400_000
            await w.wait_for(
                lambda: access.state.token(bad["revoked-late"].sha256).token.ended(
                    access.time.earliest
                )
            )
            await token(w, "reused", may="read")
            await token(w, "revoked")
            await token(w, "next", "eve")
            monkeypatch.setattr("node.service.records.token_removal.KEPT", timedelta(days=1))
            await w.cluster[A].runtime.admin.token_removal.round()
            await w.site.edit({"bob": {"tokens": {"late": None}}, "eve": None})
            assert not any(access.state.token(each.sha256) for each in (good | bad).values())
        assert await arrived(w) == (set(good), set(bad))


async def test_an_owners_grant_counts_at_an_outpost_until_it_is_withdrawn(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        accounts = {name: {"kind": "user"} for name in ("eve", "fay")}
        await w.site.edit({**accounts, "acme": {"grants": dict.fromkeys(accounts, "write")}})
        tokens = {name: await token(w, "laptop", name) for name in accounts}
        with w.paused():
            await push_branches(w, tokens)
            await w.site.edit({"acme": {"grants": {"fay": None}}})
        assert await arrived(w) == ({"eve"}, {"fay"})


async def test_a_revoked_credential_cannot_write_after_its_name_is_reused(tmp_path):
    """The outpost is partitioned, so it accepts the old credentials even after new credentials have
    reused their names."""
    async with world(tmp_path) as w:
        await w.add_outpost()

        async def logins(subject):
            job = {"issuer": "sso", "sub": f"job-{subject}"}
            with patch.object(access_edits, "check_issuers"):
                await w.site.edit({WEB: {"jobs": {"job": job}}, "bob": {"links": {"sso": subject}}})
            return [
                Credential(login=Login("sso", each, frozenset())) for each in (job["sub"], subject)
            ]

        async def issue(age):
            made = (await token(w, "ci"), await key(w, "laptop"), *await logins(age))
            return dict(
                zip(
                    (f"{age}-{kind}" for kind in ("token", "key", "job", "login")),
                    made,
                    strict=True,
                )
            )

        old = await issue("old")
        near = w.cluster[w.leader()].service
        await near.access.refresh()
        with w.paused():
            await w.cut()
            await w.site.edit({WEB: {"tokens": {"ci": None}}})
            new = await issue("new")
            await push_branches(w, old)
            w.heal()
            await w.wait_for(
                lambda: near.access.state.records == w.cluster[A].service.access.state.records
            )
            await push_branches(w, new)
            await token(w, "unrelated")
        assert await arrived(w) == (set(new), set(old))


@pytest.mark.long
async def test_renaming_an_account_and_a_group_is_not_a_revocation(tmp_path):
    async with world(tmp_path) as w:
        await w.add_outpost()
        good = {
            "kept": await token(w, "kept", "bob"),
            "job": await token(w, "job"),
            "key": await key(w, "laptop"),
        }
        good["rotated"] = await token(w, "rotated", "bob")
        with w.paused():
            await push_branches(w, good | {"revoked": await token(w, "revoked", "bob")})
            for old, new in (("bob", "rob"), ("acme", "corp")):
                while not (await w.site.service.owners.rename(old, new, by=OPERATOR)).finished:
                    pass
            for _ in range(2):  # the second rotation removes the token that pushed
                await token(w, "rotated", "rob", rotate=True)
            await w.site.edit({"rob": {"tokens": {"revoked": None}}})
        assert await arrived(w) == (set(good), {"revoked"})
