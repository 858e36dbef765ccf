"""Tests which SSH keys are accepted. Also tests that each key has only one owner."""

import asyncio
import subprocess
from base64 import b64decode, b64encode
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from node.common.crypto.fingerprints import fingerprint_of_line
from node.common.crypto.host_keys import new_pair
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import RepoId
from node.records.access.credentials.ssh_keys import public_key
from node.records.access.edit import KeyTaken, edited, stamped
from node.records.access.records import RecordRefused, keys_of
from node.records.access.rules import Credential, Right, Ruling, decide
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import site
from tests.support.values.access import NOW, access, user
from tests.support.values.ssh import need, new_key, public_line

KEY = public_line()
DESK = {"keys": {"desk": {"key": KEY}}}


def security_key() -> str:
    kind = b"sk-ssh-ed25519@openssh.com"
    blob = b"".join(
        len(part).to_bytes(4) + part for part in (kind, b64decode(KEY.split()[1])[-32:], b"ssh:")
    )
    return f"{kind.decode()} {b64encode(blob).decode()}"


def test_fingerprints_match_openssh(tmp_path: Path) -> None:
    need("ssh-keygen")
    line = new_key(tmp_path / "id")
    shown = subprocess.run(
        ["ssh-keygen", "-lf", tmp_path / "id.pub"], capture_output=True, text=True, check=True
    ).stdout
    assert fingerprint_of_line(line) == shown.split()[1]


def test_common_keys_are_accepted_and_their_comment_is_dropped() -> None:
    others = ec.generate_private_key(ec.SECP384R1()), rsa.generate_private_key(65537, 2048)
    for line in (KEY, security_key(), *map(public_line, others)):
        assert public_key(f" {line}\tada's läptop\r\n") == line


def test_an_unusable_key_is_refused_with_advice_and_never_echoed() -> None:
    kind, blob = KEY.split()
    for text, said in (
        (new_pair(), "a private key"),
        ("---- BEGIN SSH2 PUBLIC KEY ----\nAAAA", "ssh-keygen -i"),
        ("", "one line"),
        (f"{KEY}\n{KEY}", "one line"),
        (f'command="id" {KEY}', "without options"),
        (f"ssh-dss {blob}", "only Ed25519"),
        (f"ssh-ed25519-cert-v01@openssh.com {blob}", "certificate"),
        (f"ssh-rsa {blob}", "damaged"),
        (KEY[:-4], "truncated"),
        (f"{kind} {b64encode(b64decode(blob) + b'x').decode()}", "damaged"),
        (f"{kind} ü", "damaged"),
        (public_line(rsa.generate_private_key(65537, 1024)), "key size 1024"),
    ):
        with pytest.raises(ValueError, match=said) as refused:
            public_key(text)
        assert blob[:40] not in str(refused.value)


def test_a_key_belongs_to_one_holder_at_a_time() -> None:
    """A key identifies its holder, so it may be in only one record (S3)."""
    world = access({"ada": user("ada", **DESK), "bob": user("bob")})
    for patch in ({"bob": DESK}, {"bob/web": {"keys": {"ci": {"key": f"{KEY} with a comment"}}}}):
        with pytest.raises(KeyTaken) as taken:
            edited(world, patch)
        assert "ada" not in str(taken.value)
    with pytest.raises(RecordRefused, match="under another name"):
        edited(world, {"ada": {"keys": {"again": {"key": KEY}}}})
    with pytest.raises(KeyTaken):
        edited(world, {"ada": {"keys": None}, "bob": DESK, "bob/web": DESK})
    moved = stamped(
        world,
        edited(world, {"ada": {"keys": None}, "bob": {"keys": {"k": {"key": KEY, "by": "eve"}}}}),
        "bob/all",
    )
    assert keys_of(moved["bob"])["k"].by == "bob/all"


def test_a_key_listed_in_two_records_is_rejected() -> None:
    """The key's holder would be ambiguous (S3)."""
    world = access({"ada": user("ada", **DESK), "bob": user("bob", **DESK)})
    by = Credential(key=fingerprint_of_line(KEY))
    for name in ("ada/web", "bob/web"):
        assert decide(world, by, NOW, Right.FETCH, RepoId(name)).answer is Ruling.UNIDENTIFIED


@pytest.mark.long
async def test_only_one_of_three_concurrent_additions_of_a_key_succeeds(tmp_path: Path) -> None:
    """The additions change different records, but the key must still have only one holder (S3)."""
    holders = {A: "ada", B: "bob", C: "eve"}
    async with site(tmp_path, (A, B, C)) as made:
        await made.edit({name: {"kind": "user"} for name in holders.values()})
        edits = [
            made.cluster[node].service.edits.edit(OPERATOR, {name: DESK})
            for node, name in holders.items()
        ]
        results = await asyncio.gather(*edits, return_exceptions=True)
        assert sorted(isinstance(each, Outcome) for each in results) == [False, False, True], (
            results
        )
        await made.service.access.try_refresh()
        assert len(made.service.access.state.key_holders(fingerprint_of_line(KEY))) == 1
