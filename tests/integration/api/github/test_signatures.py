"""The API shows the signature of a commit or a tag where git finds one, in both object formats."""

import subprocess

import pytest

from node.protocol.model.object_format import ObjectFormat
from tests.support.github import WEB, Api, validate
from tests.support.in_process.git_node import git
from tests.support.in_process.site import site
from tests.support.values.ssh import need

BEGIN = "-----BEGIN SSH SIGNATURE-----\n"
END = "\n-----END SSH SIGNATURE-----"


def make_key(path):
    need("ssh-keygen")
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True)
    return path


def check_signed(verification):
    assert verification["reason"] == "unknown_key"
    assert verification["signature"].startswith(BEGIN)
    assert verification["signature"].rstrip().endswith(END)


@pytest.mark.parametrize("object_format", [each.value for each in ObjectFormat])
async def test_signed_commits_and_tags_are_not_called_unsigned(tmp_path, object_format):
    async with site(tmp_path, access="open") as here:
        api = Api(here)
        await api("POST", "/repos", {"repo_id": WEB, "object_format": object_format})
        client = tmp_path / "clients" / WEB
        git("init", "--quiet", "--bare", f"--object-format={object_format}", str(client))
        plain = await here.commit(WEB, {"a": "1"})
        signing = ("-c", "gpg.format=ssh", "-c", f"user.signingkey={make_key(tmp_path / 'key')}")

        def run(*arguments):
            return git(*signing, *arguments, cwd=client).decode().strip()

        signed = run("commit-tree", "-S", "-m", "Signed", "-p", plain, "main^{tree}")
        run("update-ref", "refs/heads/main", signed)
        run("tag", "--sign", "-m", "Signed", "v2", signed)
        run("tag", "--annotate", "-m", "Plain", "v1", plain)
        await here.push(WEB)

        commit = await api.get(f"git/commits/{signed}")
        check_signed(commit["verification"])
        listed = [each["commit"]["verification"] for each in await api.get("commits")]
        check_signed(listed[0])
        assert listed[1]["reason"] == "unsigned"

        tag = await api.get(f"git/tags/{run('rev-parse', 'v2')}")
        validate("GitTag", tag)
        check_signed(tag["verification"])
        tag = await api.get(f"git/tags/{run('rev-parse', 'v1')}")
        assert tag["verification"]["reason"] == "unsigned"

        copy = {"message": "Copy", "tree": commit["tree"]["sha"]}
        copy["signature"] = commit["verification"]["signature"]
        check_signed((await api("POST", "git/commits", copy)).json["verification"])
