"""Company login against issuers that answer as the documentation of Okta, Entra ID and OpenID
Connect Core describes."""

import re
from base64 import b64encode
from urllib.parse import parse_qsl, urlsplit
from uuid import UUID

import pytest
from structlog.testing import capture_logs

from tests.support.asgi import ask
from tests.support.fakes.issuer import issuer, other_key
from tests.support.in_process.company import GROUPS, world
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import BROWSER, words
from tests.support.in_process.terminal import terminal

pytestmark = pytest.mark.usefixtures("unpaced_queries")

TENANT, STAFF, WEB_TEAM, OID, OTHER_OID, *MANY = (
    str(UUID(int=number)) for number in range(1, 11_000)
)
ENTRA = {"path": f"/{TENANT}/v2.0", "groups": {STAFF: {"acme": "read"}, WEB_TEAM: {"web": "write"}}}
CONFIRM = "/git/-/sign-in/corp?confirm=1"
LONG_SECRET = "s" * 64


def okta(login_name, user_id):
    """Returns the claims of an access token from Okta."""
    return {"ver": 1, "sub": login_name, "uid": user_id, "cid": "0oagcm", "scp": ["openid"]}


def entra(subject, oid=OID, **more):
    return {"ver": "2.0", "sub": subject, "oid": oid, "tid": TENANT, **more}


def elsewhere(**source):
    return {"_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": source}}


async def with_jwt(it, path, claims):
    basic = b64encode(f"x:{it.corp.signs(**it.browser().times(), **claims)}".encode()).decode()
    return await ask(
        it.here.apps[A],
        "GET",
        path,
        headers={
            "Host": BROWSER["Host"],
            "User-Agent": "git/2.39.5",
            "Authorization": f"Basic {basic}",
        },
    )


async def git_account(it, **claims):
    """Returns the account that an access token leads to, or an empty string."""
    await it.here.service.access.refresh()
    answer = await with_jwt(it, "/whoami", claims)
    return answer.json["account"] or "" if answer.status == 200 else ""


async def browser_account(it, **claims):
    browser = it.browser()
    await browser.sign_in(**claims)
    return await browser.account()


def advised(text, name):
    """Returns the arguments of each command in a refusal, with ``name`` in the place of NAME."""
    refusal = text.partition("Sign in with")[0].strip()  # on a page, the sign-in form follows
    commands = re.findall(
        r"(?:run|needs|job:) gitquorum (.*?)(?= \(a new account| first[.)]|\)\.?$|$)",
        refusal,
        re.MULTILINE,
    )
    return [each.replace("NAME", name, 1) for each in commands]


async def links_of(it, name):
    await it.here.service.access.refresh()
    return it.here.service.access.state.user(name).links


async def test_one_okta_link_admits_both_tokens_of_a_person_and_none_of_another(tmp_path):
    async with world(tmp_path, create_accounts=True) as it:
        assert (
            await browser_account(it, sub="00u2", preferred_username="carol@example.org") == "carol"
        )
        assert await git_account(it, **okta("carol@example.org", "00u2")) == "carol"
        assert await git_account(it, **okta("00u1", "00u3")) == "", (
            "a login name that is bob's user ID"
        )
        assert await git_account(it, sub="eve", uid="00u1") == "", "a uid that is not Okta's"
        await it.here.edit({"dave": {"kind": "user", "links": {"corp": "d@example.org"}}})
        await it.here.create("bob/web", jobs={"ci": {"issuer": "corp", "sub": "0oaci"}})
        assert await git_account(it, **okta("d@example.org", "00u4")) == "dave"
        assert "linked to your login name" in await it.refusal(
            sub="00u4", preferred_username="d@example.org"
        )
        refs = "/bob/web.git/info/refs?service=git-upload-pack"
        assert (await with_jwt(it, refs, {"sub": "0oaci", "cid": "0oaci", "scp": []})).status == 200
        assert (await with_jwt(it, refs, okta("0oaci", "00u3"))).status == 401
        await it.here.edit({"dave": {"links": {"corp+00000000": "00u4"}}})
        assert await git_account(it, **okta("d@example.org", "00u5")) == "", (
            "the login name has passed to a new person"
        )
        assert await git_account(it, **okta("d@example.org", "00u2")) == "carol", (
            "carol has taken over the login name"
        )


async def test_one_entra_link_admits_all_applications_of_a_person_and_none_of_another(tmp_path):
    async with world(tmp_path, path=ENTRA["path"], create_accounts=True) as it:
        assert (
            await browser_account(it, **entra("for-web", preferred_username="carol@example.org"))
            == "carol"
        )
        assert await git_account(it, **entra("for-git", groups=MANY[:200])) == "carol"
        assert await git_account(it, **entra("for-git", OTHER_OID)) == ""
        assert await git_account(it, **entra("for-git", tid=OTHER_OID)) == "", (
            "the issuer's URL names another tenant"
        )
        assert await git_account(it, **entra("00u1")) == "bob", (
            "a link to a subject keeps its precedence"
        )
        browser = it.browser()
        await browser.sign_in(**entra("for-web"))
        assert "Confirmed" in words(await browser.sign_in(CONFIRM, **entra("for-web")))


@pytest.mark.long
async def test_every_advised_command_works_as_printed_and_keeps_the_other_links(tmp_path, capsys):
    async with (
        world(tmp_path, path=ENTRA["path"], create_accounts=True) as it,
        terminal(it.here, capsys) as admin,
    ):
        await it.here.create("bob/web")
        refs = "/bob/web.git/info/refs?service=git-upload-pack"
        known = [{"sub": "00u1"}]
        for claims in (
            *({"sub": each} for each in ("-Xy_z", "--json", "auth0|it's $HOME", "x" * 255)),
            entra("pairwise"),
        ):
            by_git = advised((await with_jwt(it, refs, claims)).body.decode(), "bob")
            by_rest = advised((await with_jwt(it, "/repos/bob/web", claims)).json["detail"], "bob")
            by_page = advised(await it.refusal(**claims, preferred_username="bob"), "bob")
            assert by_git == by_rest == [*by_page, by_git[2]]
            await admin.run(by_git[0])
            known.append(claims)
            assert await git_account(it, **claims) == "bob"
            assert await browser_account(it, **claims) == "bob"
        assert [await git_account(it, **claims) for claims in known] == ["bob"] * 6

        await admin.run(
            advised((await with_jwt(it, refs, {"sub": "-job"})).body.decode(), "deploy")[2]
        )
        assert (await with_jwt(it, refs, {"sub": "-job"})).status == 200
        for command in reversed(
            advised(await it.refusal(sub="00u9", preferred_username="two words"), "carol")
        ):
            await admin.run(command)
        assert (
            await git_account(it, **okta("c@example.org", "00u9")),
            await browser_account(it, sub="00u9"),
        ) == ("carol",) * 2

        for subject in ("-Xy_z", "00u1"):  # a further link, and then the first
            taken = await admin.run(f"user link carol corp --add -- {subject}", code=2)
            await admin.run(*advised(taken.err, ""))
            assert await git_account(it, sub=subject) == ""
        assert [await git_account(it, **claims) for claims in known[2:]] == ["bob"] * 4
        assert (
            "there is no link to 00u1" in (await admin.run("user unlink bob corp 00u1", code=3)).err
        )

        replaced = await admin.run("user link bob corp new --yes")
        assert await git_account(it, **known[-1]) == ""
        for command in re.findall("run: gitquorum (.*)", replaced.out):
            await admin.run(command)
        assert [await git_account(it, **claims) for claims in ({"sub": "new"}, *known[2:])] == [
            "bob"
        ] * 5
        await admin.run("user unlink bob corp")
        assert await links_of(it, "bob") == {}


async def test_the_admin_page_adds_and_removes_one_link_at_a_time(tmp_path):
    async with world(tmp_path) as it:
        root = await it.here.account("root", admin=True)
        page = "/git/-/admin/accounts/bob"
        sure = {"sure": "yes", "token": root.token}
        origin = "https://example.org"
        for subject in ("second", "third"):
            assert (
                await root.post(
                    page, {"do": "link", "issuer": "corp", "subject": subject, **sure}, origin
                )
            ).status == 303
        labels = {subject: label for label, subject in (await links_of(it, "bob")).items()}
        assert labels.keys() == {"00u1", "second", "third"}
        for subject in ("second", "00u1"):
            assert (
                await root.post(page, {"do": "unlink", "issuer": labels[subject], **sure}, origin)
            ).status == 303
        assert await links_of(it, "bob") == {"corp": "third"}


async def test_a_groups_overage_is_read_from_microsoft_graph(tmp_path):
    async with world(tmp_path, graph_url="{url}/v1.0", **ENTRA) as it, issuer() as named:
        overage = entra("00u1", **elsewhere(endpoint=f"{named.url}/claims"))
        for claims, group, roles in (
            (overage, STAFF, {"acme": "read"}),
            (entra("00u1", hasgroups=True), WEB_TEAM, {"web": "write"}),
        ):
            it.corp.member_objects = 200, {"value": [*MANY, group]}
            assert await browser_account(it, **claims) == "bob"
            assert it.roles("bob") == roles
        for it.corp.member_objects, status, said in (
            ((403, {"error": {"code": "Authorization_RequestDenied"}}), 422, "add User.Read"),
            ((429, {"error": {"code": "TooManyRequests"}}), 503, "answered 429"),
            ((200, {"value": [], "@odata.nextLink": named.url}), 503, "only some of the groups"),
            ((200, {}), 503, "missing required field"),
        ):
            assert said in await it.refusal(status, **overage)
        assert it.roles("bob") == {"web": "write"}
        assert set(it.corp.tokens_seen) == {"Bearer opaque"}
        assert named.tokens_seen == []


async def test_a_groups_overage_that_cannot_be_read_refuses_the_sign_in_and_changes_nothing(
    tmp_path,
):
    for name, options, said in (
        ("unset", {}, "set the issuer's graph_url"),
        ("names", {"graph_url": "{url}/v1.0"}, "object ID"),
    ):
        async with world(tmp_path / name, groups=GROUPS, **options) as it:
            await it.browser().sign_in(groups=["Staff"])
            with capture_logs() as logged:
                assert said in await it.refusal(
                    **entra("00u1", **elsewhere(endpoint=f"{it.corp.url}/claims"))
                )
            assert "claim of an issuer not read" in [each["event"] for each in logged]
            assert it.roles("bob") == {"acme": "read"}
            assert it.corp.tokens_seen == []


async def test_aggregated_and_distributed_claims_are_read_only_from_configured_sources(tmp_path):
    async with (
        issuer() as allowed,
        issuer() as other,
        world(tmp_path, groups=GROUPS, claim_origins=[allowed.url]) as it,
    ):

        def signed(group, **more):
            return it.corp.signs(
                **{"sub": None, "aud": None, "exp": None, "groups": group and [group], **more}
            )

        await it.browser().sign_in(**elsewhere(JWT=signed("Web team")))
        assert it.roles("bob") == {"acme": "write", "web": "admin"}
        allowed.distributed = other.distributed = signed("Staff")
        it.corp.user_info = {
            "sub": "00u1",
            **elsewhere(endpoint=f"{allowed.url}/claims", access_token="theirs"),
        }
        await it.browser().sign_in()
        assert it.roles("bob") == {"acme": "read"}
        for source, status, said in (
            (
                {"endpoint": f"{other.url}/claims", "access_token": "theirs"},
                422,
                f"add {other.url} to the issuer's claim_origins",
            ),
            ({"endpoint": f"{it.corp.url}/claims"}, 422, "return the claim as a JWT"),
            ({}, 422, "put the claim into the ID token"),
            (
                {"JWT": signed("Web team", key=other_key(), algorithm="ES256")},
                503,
                "not signed with a known key",
            ),
            ({"JWT": signed("Web team", iss=other.url)}, 503, "not among the issuers"),
            ({"JWT": signed("Web team", exp=1)}, 503, "have expired"),
            ({"JWT": signed(None)}, 503, "did not return it"),
        ):
            assert said in await it.refusal(status, **elsewhere(**source))
        assert it.roles("bob") == {"acme": "read"}
        assert allowed.tokens_seen == ["Bearer theirs"]
        assert it.corp.tokens_seen == [None]
        assert other.tokens_seen == []
        assert other.asked == 0


async def test_user_info_may_be_signed_and_is_read_only_if_a_claim_is_needed(tmp_path):
    async with world(tmp_path / "names", create_accounts=True) as it:
        assert await browser_account(it) == "bob", "the endpoint fails, but bob needs no name"
    async with world(tmp_path, create_accounts=True, groups=GROUPS) as it:
        claims = {
            "sub": "new",
            "preferred_username": "carol",
            "groups": ["Staff"],
            "aud": "web",
            "exp": None,
        }
        for wrong in (
            {"aud": "wiki"},
            {"sub": "other"},
            {"iss": f"{it.corp.url}/ci"},
            {"key": other_key(), "algorithm": "ES256"},
        ):
            it.corp.user_info = it.corp.signs(**{**claims, **wrong})
            assert "could not complete" in await it.refusal(503, sub="new")
        it.corp.user_info = it.corp.signs(**claims)
        assert await browser_account(it, sub="new") == "carol"
        assert it.roles("carol") == {"acme": "read"}


async def test_only_an_authentication_during_the_attempt_confirms_a_session(tmp_path):
    async with world(tmp_path) as it:
        browser = it.browser()
        assert "max_age" not in (await browser.send("/git/-/sign-in/corp")).headers["location"]
        await browser.sign_in(auth_time=1)
        asked = dict(parse_qsl(urlsplit((await browser.send(CONFIRM)).headers["location"]).query))
        assert asked["prompt"] == "login"
        assert asked["max_age"] == "0"
        now_s = browser.times()["iat"]
        for claims, said in (
            ({"auth_time": now_s - 120}, "reused an earlier sign-in"),
            ({"auth_time": now_s - 3600, "iat": now_s - 3600}, "reused an earlier sign-in"),
            ({"auth_time": now_s * 1000}, "reused an earlier sign-in"),
            ({"auth_time": float("nan")}, "reused an earlier sign-in"),
            ({"auth_time": None}, "add auth_time"),
        ):
            assert said in words(await browser.sign_in(CONFIRM, **claims))
            assert "gitquorum-confirmed" not in browser.cookies
        now_s = browser.times()["iat"]
        assert "Confirmed" in words(
            await browser.sign_in(CONFIRM, auth_time=now_s - 299.5, iat=now_s - 299.5)
        )
        slow = await browser.callback(CONFIRM, iat=now_s + 400, exp=now_s + 900)
        # The issuer has asked for consent after the password.
        it.here.cluster[A].clock.ahead_ms = 400_000
        assert "Confirmed" in words(await browser.send(slow))


async def test_a_new_sign_in_confirms_a_session_if_the_issuer_gives_no_authentication_time(
    tmp_path,
):
    async with world(tmp_path) as it:
        await it.here.edit({"eve": {"kind": "user", "links": {"corp": "00u2"}}})
        browser = it.browser()
        form = {"do": "make", "name": "laptop", "may": "write", "days": "7"}
        await browser.sign_in(auth_time=None)
        assert "your current session" in words(
            await browser.sign_in(CONFIRM, auth_time=None, sub="00u2")
        )
        assert "for another sign-in" in words(
            await browser.sign_in(CONFIRM, auth_time=None, nonce="earlier")
        )
        assert "confirm with corp first" in words(await browser.send("/git/-/account", form))
        assert "Anyone who uses this browser" in words(
            await browser.sign_in(CONFIRM, auth_time=None)
        )
        assert "gqt_" in (await browser.send("/git/-/account", form)).body.decode()

        assert "reused an earlier sign-in" in words(await browser.sign_in(CONFIRM, auth_time=1))
        # As if max_age had been removed.
        assert "add auth_time" in words(await browser.sign_in(CONFIRM, auth_time=None))
        said = words(await browser.sign_in(CONFIRM))
        assert "Anyone" not in said
        assert "Confirmed" in said


async def confirm_without_auth_time(it, node):
    """Returns the page's text.
    The session is new, so it cannot tell the node that the issuer sends the claim."""
    browser = it.browser(node)
    await browser.sign_in(auth_time=None)
    return words(await browser.sign_in(CONFIRM, auth_time=None))


async def test_all_nodes_require_auth_time_once_one_has_received_it(tmp_path):
    async with world(tmp_path, (A, B, C)) as it:
        await it.browser(A).sign_in()
        assert "add auth_time" in await confirm_without_auth_time(it, B)


async def test_a_node_without_a_majority_confirms_nothing_without_auth_time(tmp_path):
    async with world(tmp_path, (A, B, C)) as it:
        await it.here.cluster[B].release().stop()
        await it.here.cluster[C].release().stop()
        assert "cannot ask its peers" in await confirm_without_auth_time(it, A)
        assert (await it.browser(A).sign_in()).status == 303
        assert "add auth_time" in await confirm_without_auth_time(it, A)


async def test_a_restarted_node_requires_auth_time_until_the_client_is_replaced(tmp_path):
    async with world(tmp_path) as it:
        await it.browser().sign_in()
        await it.here.restart(A)
        assert "add auth_time" in await confirm_without_auth_time(it, A)

        corp = it.here.service.sign_ins.issuers["corp"]
        it.here.cluster._settings["issuers"] = [corp.model_copy(update={"client_id": "new"})]
        it.corp.client = "new", ""
        await it.here.restart(A)
        assert "Confirmed" in await confirm_without_auth_time(it, A)


async def test_that_an_issuer_sends_auth_time_is_stored_once(tmp_path):
    async with world(tmp_path) as it:
        access = it.here.service.access
        before = access._version
        for _ in range(2):
            await it.browser().sign_in()
            assert access._version == before + 1


async def test_an_issuer_that_advertises_auth_time_must_send_it_to_confirm_a_session(tmp_path):
    async with world(tmp_path) as it:
        it.corp.discovery = {"claims_supported": ["sub", "auth_time"]}
        browser = it.browser()
        await browser.sign_in(auth_time=None)
        assert "add auth_time" in words(await browser.sign_in(CONFIRM, auth_time=None))
        assert "gitquorum-confirmed" not in browser.cookies


async def test_a_sign_in_accepts_what_the_standard_leaves_to_the_issuer(tmp_path):
    async with world(tmp_path, client_secret=LONG_SECRET) as it:
        it.corp.methods.append("client_secret_jwt")
        for method in it.corp.methods:
            it.corp.registered = method
            assert await browser_account(it) == "bob"
        with_secret = {"key": LONG_SECRET, "algorithm": "HS512", "key_id": None}
        for claims in (
            with_secret,
            {"aud": ["wiki", "web"]},
            {"aud": ["web", "wiki"], "azp": "web"},
            {"exp": 10**10},
        ):
            assert await browser_account(it, **claims) == "bob"
        assert await git_account(it, **with_secret) == ""
        assert "Signature verification failed" in await it.refusal(
            **{**with_secret, "key": "x" * 64}
        )
        assert "not allowed" in await it.refusal(key=None, algorithm="none")
    async with world(tmp_path / "keyless", client_secret=LONG_SECRET) as it:
        it.corp.keys = []
        browser = it.browser()
        it.corp.discovery = {
            "id_token_signing_alg_values_supported": ["HS512"],
            "userinfo_endpoint": None,
        }
        it.corp.discovery["authorization_response_iss_parameter_supported"] = True
        assert await browser_account(it, **with_secret) == "bob", (
            "Keycloak can omit iss for a single client"
        )
        foreign = await browser.send(
            f"{await browser.callback(**with_secret)}&iss={it.corp.url}/ci"
        )
        assert "come from corp" in words(foreign)
        assert (
            await browser.send(f"{await browser.callback(**with_secret)}&iss={it.corp.url}")
        ).status == 303


async def test_a_link_to_an_okta_login_name_keeps_its_account_when_another_account_has_the_user_id(
    tmp_path,
):
    """Release 0.4.0 created the second account when a person who used git first signed in with a
    browser."""
    async with world(tmp_path) as it:
        await it.here.edit({"dave": {"kind": "user", "links": {"corp": "d@example.org"}}})
        for disabled in (False, True):
            await it.here.edit(
                {"d": {"kind": "user", "links": {"corp": "00u4"}, "disabled": disabled}}
            )
            assert await git_account(it, **okta("d@example.org", "00u4")) == "dave"


async def test_a_signing_key_is_used_unless_its_operations_rule_that_out(tmp_path):
    async with world(tmp_path) as it:
        listed = {
            "null": None,
            "empty": [],
            "sign": ["sign"],
            "verify": ["verify"],
            "encrypt": ["encrypt"],
        }
        it.corp.keys = [
            {**it.corp.keys[0], "kid": name, "key_ops": each} for name, each in listed.items()
        ]
        assert [name for name in listed if await git_account(it, key_id=name)] == [
            "null",
            "empty",
            "sign",
            "verify",
        ]


async def test_claims_that_the_issuer_signed_for_another_person_give_no_role(tmp_path):
    async with world(tmp_path, groups=GROUPS) as it:
        own, foreign = (
            it.corp.signs(sub=each, exp=None, groups=["Web team"]) for each in ("00u1", "00u2")
        )
        assert "different user" in await it.refusal(503, **elsewhere(JWT=foreign))
        it.corp.distributed = foreign
        assert "different user" in await it.refusal(
            503, **elsewhere(endpoint=f"{it.corp.url}/claims")
        )
        assert it.roles("bob") == {}
        assert await browser_account(it, **elsewhere(JWT=own)) == "bob"
        assert it.roles("bob")["web"] == "admin"
