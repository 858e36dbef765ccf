"""Changes to files in the browser, without scripts."""

import asyncio
import json
import random
import re
from base64 import b64decode
from urllib.parse import quote

import pytest

from api.web import page_request, uploads
from tests.support.github import WEB, Api
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.site import site
from tests.support.page_forms import FormPage, visit
from tests.support.pulls import team, text
from tests.support.saved_files import FORMS, random_edits, random_lines

EDIT = f"/{WEB}/edit/main:text"
UPLOAD = f"/{WEB}/upload/main:"
LFS = "*.psd filter=lfs diff=lfs merge=lfs -text\n"
PICTURE = b"\0\r\n--" + random.Random(1).randbytes(300_000)


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({WEB: {"protect": {"refs/heads/main": None}}})
        yield made


async def send(page, **fields):
    """Sends the form with a browser's line ends."""
    page.fields |= {name: value.replace("\n", "\r\n") for name, value in fields.items()}
    answer = await page.press("Commit")
    if answer.status == 302:
        return await FormPage.open(page.visitor, answer.address.removesuffix("?or=top"))
    return answer


async def change(t, address, by="bob", files=None, **fields):
    page = await visit(t, by, address)
    page.files = files
    return await send(page, **fields)


async def content(t, path="text", ref="main"):
    return b64decode((await t.bob.get(f"contents/{quote(path)}?ref={ref}"))["content"])


async def modes(t, ref="main"):
    tree = (await t.bob.get(f"git/trees/{ref}?recursive=1"))["tree"]
    return {each["path"]: each["mode"] for each in tree if each["type"] != "tree"}


async def subjects(t, ref="main"):
    commits = await t.bob.get(f"commits?sha={ref}")
    return [each["commit"]["message"].partition("\n")[0] for each in commits]


async def commit(t, files):
    changes = [{"path": path, "content": each} for path, each in files.items()]
    body = {"message": "Meanwhile", "files": changes}
    await t.carol("POST", f"/repos/{WEB}/commits", body, 201)


# ---------------------------------------------------------------- bytes


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in (2, 3, 4))])
async def test_an_edit_changes_only_what_was_typed(t, seed):
    chance = random.Random(seed)
    forms = [*FORMS, *(form._replace(end="\r") for form in FORMS[seed::8])]
    lines = [random_lines(chance, form) for form in forms]
    files = {f"file-{at}": form.saved(lines[at]) for at, form in enumerate(forms)}
    await t.site.commit(WEB, files)
    visitor = (await visit(t, "bob", "/")).visitor
    for path, form, old in zip(files, forms, lines, strict=True):
        new = list(old)
        for first, last, replacement in reversed(random_edits(chance, form, old)):
            new[first - 1 : last] = replacement
        new.insert(chance.randrange(len(new) + 1), form.words[0] + "!")
        page = await FormPage.open(visitor, f"/{WEB}/edit/main:{path}")
        plain = form._replace(codec="utf-8", has_mark=False, end="\n")
        assert page.fields["body"] == plain.saved(old).decode(), form
        page = await send(page, body=plain.saved(new).decode())
        assert page.status == 200, page.words
        assert await content(t, path) == form.saved(new), form


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in (2, 3))])
async def test_mixed_line_ends_and_stray_bytes_stay_even_in_a_changed_line(t, seed):
    chance = random.Random(seed)
    oddities = (b"", b"", b"\rx", b"\xff", b"\xc3", b"\xc2\x85")
    ends = (b"\n", b"\r\n", b"\r\r\n")

    def line(number):
        words = f"Grüße, schöne Straße {number} teh ".encode()
        return words + chance.choice(oddities) + chance.choice(ends)

    files = {f"file-{at}": b"".join(map(line, range(30))) for at in range(4)}
    files["late-nul"] = b"".join(map(line, range(400))) + b"1 teh \0 end"
    files["alike"] = b"".join(b"x" + chance.choice(ends[:2]) for _ in range(2000)).join(
        (b"1 teh\r\n", b"2 teh\n")
    )
    await t.site.commit(WEB, files)
    for path, saved in files.items():
        page = await visit(t, "bob", f"/{WEB}/edit/main:{path}")
        typed = page.fields["body"]
        assert not {"\r", "\0"} & set(typed)
        for digit in ("1", "2", str(chance.randrange(10))):
            typed = typed.replace(f"{digit} teh", f"{digit} the")
            saved = saved.replace(f"{digit} teh".encode(), f"{digit} the".encode())
        assert (await send(page, body=typed)).status == 200
        assert await content(t, path) == saved, path


async def test_the_last_newline_stays_unless_one_is_typed(t):
    cases = {
        "kept": ("a\r\n", "a\nb", b"a\r\nb\r\n"),
        "lacking": ("a\r\nb", "a", b"a"),
        "typed": ("a\r\nb", "a\nb\n", b"a\r\nb\r\n"),
        "emptied": ("a\n", "", b""),
        "filled": ("", "a", b"a\n"),
        "blank": ("\n\na\n", "\n\nb\n", b"\n\nb\n"),
    }
    await t.site.commit(WEB, {path: case[0] for path, case in cases.items()})
    for path, (_, typed, saved) in cases.items():
        await change(t, f"/{WEB}/edit/main:{path}", body=typed)
        assert await content(t, path) == saved, path


async def test_a_character_that_the_encoding_lacks_is_named_and_the_text_stays(t):
    await t.site.commit(WEB, {"old": "Grüße aus München\n".encode("latin-1")})
    page = await change(t, f"/{WEB}/edit/main:old", body="Grüße → München\n", title="Point")
    assert page.status == 422
    assert "its encoding is windows-1252, which has no '→'" in page.words
    assert (page.fields["body"], page.fields["title"]) == ("Grüße → München\n", "Point")


async def test_spaces_around_a_name_stay_unless_they_were_typed(t):
    await t.site.commit(WEB, {" docs /notes ": "a\n"})
    await change(t, f"/{WEB}/edit/main:%20docs%20/notes%20", body="b\n")
    await change(t, f"/{WEB}/new/main:%20docs%20", path=" docs /new ", body="c")
    await change(t, f"/{WEB}/upload/main:%20docs%20", files={"file": b"d"})
    assert (await modes(t)).keys() == {" docs /notes ", " docs /new", " docs /file", "text"}


async def test_the_preview_shows_the_diff_and_the_document_and_writes_nothing(t):
    await t.site.commit(WEB, {"README.md": "# Teh title\n"})
    before = await t.tip()
    page = await (await visit(t, "bob", f"/{WEB}/files/main:README.md")).press("Edit")
    page.type("body", "# The title\n\n**Bold** <script>alert(1)</script>\n")
    page = await page.press("Preview the change")
    assert "<strong>Bold</strong>" in page.html
    assert "<del " in page.html
    assert "<script>alert" not in page.html
    assert await t.tip() == before
    await page.press("Commit")
    assert (await content(t, "README.md")).startswith(b"# The title\n\n**Bold**")


# ---------------------------------------------------------------- other changes


async def test_files_are_added_renamed_and_deleted_with_their_modes(t):
    script = b"M 755 inline run\ndata 3\nls\n\nM 120000 inline link\ndata 4\ntext\n"
    await t.site.commit(WEB, {"logo.png": PICTURE}, more=script)
    page = await (await visit(t, "bob", f"/{WEB}")).press("New file")
    page = await send(page, path="/docs/é #1?.md", body="New")
    assert page.address.endswith(f"/files/main:docs/{quote('é #1?')}.md")
    await change(t, f"/{WEB}/edit/main:run", path="run/all", body="ls -l\n")
    for path, why in (("logo.png", "a binary file"), ("link", "a symbolic link")):
        page = await visit(t, "bob", f"/{WEB}/edit/main/{path}")
        assert why in page.words
        assert "body" not in page.fields
        await send(page, path=f"moved/{path}")
    page = await (await visit(t, "bob", f"/{WEB}/files/main:text")).press("Delete")
    assert "line 40" in page.words
    await send(page, title="Tidy up", **{"body-message": "It was old."})

    assert await modes(t) == {
        "docs/é #1?.md": "100644",
        "run/all": "100755",
        "moved/logo.png": "100644",
        "moved/link": "120000",
    }
    assert await content(t, "moved/logo.png") == PICTURE
    last = (await t.bob.get("commits/main"))["commit"]
    assert (last["author"]["name"], last["message"]) == ("bob", "Tidy up\n\nIt was old.")


@pytest.mark.parametrize("link", ["Create a file", "upload files"])
async def test_an_empty_repository_gets_its_first_file(t, link):
    await t.site.create("acme/empty", grants={"bob": "write"})
    page = await (await visit(t, "bob", "/acme/empty")).press(link)
    assert page.choices == ["branch"]
    if page.files is None:
        page.fields |= {"path": "README.md", "body": "# Hello [you](README.md)"}
        page = await page.press("Preview the change")
    else:
        page.files = {"README.md": b"# Hello you"}
    await page.press("Commit")
    assert "Hello you" in (await visit(t, "bob", "/acme/empty")).words


async def test_a_cluster_without_accounts_edits_a_sha256_repository(tmp_path):
    async with site(tmp_path, access="open") as here:
        await Api(here)("POST", "/repos", {"repo_id": WEB, "object_format": "sha256"}, 201)
        visitor = here.stranger()
        await send(await FormPage.open(visitor, f"/{WEB}/new/main:"), path="text", body=text())
        pages = [await FormPage.open(visitor, EDIT) for _ in range(2)]
        await send(pages[0], body=text(l5="five"))
        page = await send(pages[1], body=text(l20="twenty"), to="new-pull")
        assert page.address == f"/{WEB}/pull/1"
        raw = await visitor.get(f"/{WEB}/raw/anonymous-patch:text")
        assert raw.body == text(l5="five", l20="twenty").encode()


async def test_unsafe_paths_are_refused_and_the_text_stays(t):
    others = b"M 120000 inline link\ndata 1\n.\nM 160000 %b module\n" % (b"1" * 40)
    before = await t.site.commit(WEB, {"folder/a": "a"}, more=others)
    paths = (
        *("", "a/", "a//b", "../a", "a/../b", ".git/config", "a/.GIT/b", "git~1/config", "a\\b"),
        *("a\tb", "x" * 300, "link/a", "module/a", "text/a", "link", "module", "folder", "text"),
    )
    visitor = (await visit(t, "bob", "/")).visitor
    for path in paths:
        page = await FormPage.open(visitor, f"/{WEB}/new/main:")
        page = await send(page, path=path, body="Mine")
        assert (page.status, page.fields["body"]) == (422, "Mine"), (path, page.words)
    for folder, name in (("", ".."), ("", "link"), ("", "module"), (".git", "a"), ("link", "a")):
        page = await change(t, UPLOAD, files={name: b"a"}, path=folder)
        assert page.status == 422, (folder, name, page.words)
    page = await change(t, f"/{WEB}/edit/main:link", path=".gitmodules")
    assert page.status == 422
    for path in ("module", "folder"):
        assert (await visitor.get(f"/{WEB}/delete/main:{path}")).status == 302
    assert await t.tip() == before


# ---------------------------------------------------------------- colleagues


async def test_newer_changes_stay_if_they_merge(t):
    page = await visit(t, "bob", EDIT)
    await commit(t, {"other": "1\n", "text": text(l30="hers")})
    await commit(t, {"text": None, "moved": text(l30="hers")})
    await commit(t, {"moved": text(l30="hers").replace("\n", "\r\n").replace("\r", "", 35)})
    await send(page, body=text(l5="his", l40="last"))
    both = text(l5="his", l30="hers", l40="last").replace("\n", "\r\n").replace("\r", "", 35)
    assert await content(t, "moved") == both.encode()
    assert (await modes(t)).keys() == {"moved", "other"}


async def test_a_conflict_writes_nothing_and_gives_both_versions_to_resolve(t):
    page = await visit(t, "bob", EDIT)
    await commit(t, {"text": text(l5="hers", l20="hers too", l30="also hers")})
    page = await send(page, body=text(l5="his", l10="also his", l20="his too"))
    assert page.status == 409
    assert "<<<<<<< your text\nhis\n=======\nhers\n>>>>>>> newer text\n" in page.fields["body"]
    page = await send(page)
    assert "line 5 still marks a conflict" in page.words
    resolved = text(l5="ours", l10="also his", l20="ours too", l30="also hers")
    await send(page, body=resolved)
    assert await content(t) == resolved.encode()


async def test_a_deletion_an_upload_and_a_new_file_do_not_replace_a_newer_change(t):
    deletion = await visit(t, "bob", f"/{WEB}/delete/main:text")
    upload = await visit(t, "bob", UPLOAD)
    upload.files = {"text": b"his"}
    new = await visit(t, "bob", f"/{WEB}/new/main:")
    edit = await visit(t, "bob", EDIT)
    await commit(t, {"text": text(l5="hers"), "notes": "hers\n"})
    before = await t.tip()
    assert (await send(upload)).status == 409
    assert "notes exists already" in (await send(new, path="notes", body="his")).words
    deletion = await send(deletion)
    assert (deletion.status, await t.tip()) == (409, before)
    assert "hers" in deletion.words

    await send(deletion)
    edit = await send(edit, body="his\n")
    assert "text has been deleted meanwhile" in edit.words
    await send(edit)
    assert await content(t) == b"his\n"


async def test_a_deleted_file_returns_with_its_encoding_its_line_ends_and_its_mode(t):
    saved = "Grüße teh\r\nzwei".encode("latin-1")
    await t.site.commit(WEB, {}, more=b"M 755 inline run\ndata %d\n%b\n" % (len(saved), saved))
    page = await visit(t, "bob", f"/{WEB}/edit/main:run")
    await commit(t, {"run": None})
    await send(await send(page, body="Grüße the\nzwei"))
    assert await content(t, "run") == saved.replace(b"teh", b"the")
    assert (await modes(t))["run"] == "100755"


async def test_an_upload_names_every_file_that_a_colleague_has_changed(t):
    page = await visit(t, "bob", UPLOAD)
    page.files = {"text": b"his", "notes": b"his", "new": b"his"}
    await commit(t, {"text": "hers", "notes": "hers"})
    assert "somebody has changed text, notes meanwhile" in (await send(page)).words


async def test_a_text_that_the_browser_puts_back_undoes_no_newer_change(t):
    first = await (await visit(t, "bob", f"/{WEB}/files/main:text")).press("Edit")
    await commit(t, {"text": text(l30="hers")})
    again = await FormPage.open(first.visitor, first.address)
    assert "has changed since you opened it" in again.words
    assert (await again.press("Open the newest version")).fields["body"] == text(l30="hers")
    await send(again, body=text(l5="his"))
    assert await content(t) == text(l5="his", l30="hers").encode()

    unpinned = await FormPage.open(first.visitor, EDIT)
    assert re.search('<textarea id="text"[^>]*autocomplete="off"', unpinned.html)


async def test_the_page_of_a_place_that_is_gone_has_a_form_for_the_draft(t):
    for place, says in (("main:gone", "no file gone"), ("gone:text", "no branch gone")):
        page = await visit(t, "bob", f"/{WEB}/edit/{place}")
        assert (page.status, page.fields["body"]) == (404, "")
        assert says in page.words


async def test_forms_that_race_through_three_nodes_write_once_each(tmp_path):
    async with team(tmp_path, (A, B, C)) as t:
        await t.site.edit({WEB: {"protect": {"refs/heads/main": None}}})
        page = await visit(t, "bob", EDIT)

        def post(node, line, to):
            visitor = t.site.stranger(node)
            visitor.cookie = page.visitor.cookie
            return visitor.post(EDIT, page.fields | {"body": text(**{line: "new"}), "to": to})

        wishes = (("l5", "branch"), ("l15", "branch"), ("l25", "new-pull"))
        answers = await asyncio.gather(*(post(n, *wish) for n in (A, B, C) for wish in wishes))
        assert {each.status for each in answers} == {303}
        assert await content(t) == text(l5="new", l15="new").encode()
        assert await subjects(t) == ["Update text", "Update text", "Work"]
        assert [each["head"]["ref"] for each in await t.bob.get("pulls")] == ["bob-patch"]
        assert [each["name"] for each in await t.bob.get("branches")] == ["bob-patch", "main"]


async def test_a_text_outlasts_its_session_and_its_branch(t):
    await t.branch("topic")
    page = await visit(t, "bob", f"/{WEB}/edit/topic:text")
    cookie = page.visitor.cookie
    page.visitor.cookie = ""
    page = await send(page, body=text(l5="mine"))
    assert (page.status, page.fields["body"]) == (401, text(l5="mine"))

    page.visitor.cookie = cookie
    await t.bob("DELETE", "git/refs/heads/topic")
    page = await page.press("Send again")
    assert page.choices == ["new-branch"]
    await send(page, branch="again")
    assert await content(t, ref="again") == text(l5="mine").encode()


# ---------------------------------------------------------------- rules


async def test_a_writer_whom_a_rule_stops_gets_a_pull_request_that_further_edits_join(t):
    direct = await visit(t, "bob", EDIT)
    await t.protect(approvals=1)
    page = await send(direct, body=text(l5="five"))
    assert "moves only by a merge" in page.words
    assert page.choices == ["new-pull", "new-branch"]
    page = await send(page)
    assert page.address == f"/{WEB}/pull/1"

    await change(t, EDIT, body=text(l20="twenty"), to="pull-1")
    page = await (await visit(t, "bob", f"/{WEB}/pull/1/files")).press("Edit file")
    assert page.fields["body"] == text(l5="five", l20="twenty")
    await send(page, body=text(l5="5", l20="twenty"))
    assert await content(t, ref="bob-patch") == text(l5="5", l20="twenty").encode()
    assert await subjects(t) == ["Work"]

    await change(t, EDIT, body=text(l1="one"))
    assert (await t.bob.get("pulls/2"))["head"]["ref"] == "bob-patch-2"
    assert "pull-1" not in (await visit(t, "carol", EDIT)).choices


async def test_a_reader_gets_a_proposal_that_further_edits_join(t):
    await commit(t, {".gitattributes": LFS})
    page = await (await visit(t, "rita", f"/{WEB}/files/main:text")).press("Edit")
    assert page.choices == ["new-pull"]
    for _ in range(2):
        assert (await send(page, body=text(l5="five"))).address == f"/{WEB}/pull/1"

    page = await visit(t, "rita", EDIT)
    for _ in range(2):
        assert (await send(page, body=text(l20="twenty"), to="pull-1")).status == 200
    page = await (await visit(t, "rita", f"/{WEB}/pull/1/files")).press("Edit file")
    await send(page, body=text(l5="5", l20="twenty"))
    page = await change(t, UPLOAD, "rita", {"logo.psd": PICTURE}, to="pull-1")
    assert page.status == 200, page.words
    (pull,) = await t.bob.get("pulls")
    assert pull["user"]["login"] == "rita"
    assert len(await t.bob.get("pulls/1/commits")) == 4
    assert [each["name"] for each in await t.bob.get("branches")] == ["main"]

    await t.merge(1)
    assert await content(t) == text(l5="5", l20="twenty").encode()
    assert (await content(t, "logo.psd")).startswith(b"version https://git-lfs")
    assert (await page.visitor.get(f"/{WEB}/raw/main:logo.psd")).body == PICTURE


async def test_a_form_gives_no_right_that_its_sender_lacks(t):
    await t.propose("topic")
    await change(t, EDIT, "rita", body="hers\n")
    before = await t.tip(), await t.tip("topic")
    for by, to in (
        ("rita", "branch"),
        ("rita", "new-branch"),
        ("rita", "pull-1"),
        ("bob", "pull-2"),
    ):
        page = await change(t, EDIT, by, body="mine\n", to=to, branch="mine")
        assert (page.status, page.fields["body"]) == (403, "mine\n"), to
    assert (await t.tip(), await t.tip("topic")) == before
    assert "Edit file" not in (await visit(t, "bob", f"/{WEB}/pull/2/files")).labels

    page = await visit(t, "rita", EDIT)
    await t.site.edit({WEB: {"proposals": "off"}})
    page = await send(page, body="mine\n")
    assert (page.status, page.fields["body"], page.choices) == (403, "mine\n", [])
    assert "Edit" not in (await visit(t, "rita", f"/{WEB}/files/main:text")).labels
    assert "You cannot change these files" in (await visit(t, "rita", EDIT)).words


async def test_a_writer_s_edit_puts_no_proposal_onto_a_branch(t):
    await change(t, EDIT, "rita", body="hers\n")
    page = await change(t, f"{EDIT}?pull=1", body="his\n", to="new-branch", branch="his")
    assert (page.status, page.choices) == (422, ["new-pull"])
    assert [each["name"] for each in await t.bob.get("branches")] == ["main"]


async def test_a_new_branch_gets_no_name_that_git_would_misread(t):
    for name in ("-f", "refs/heads/a", "a" * 40):
        page = await change(t, EDIT, body="mine\n", to="new-branch", branch=name)
        assert (page.status, page.fields["branch"]) == (422, name)


async def test_a_writer_who_may_create_no_branch_gets_a_proposal(t):
    await t.site.edit({WEB: {"protect": {"refs/heads/*": {"push": ["admin"]}}}})
    assert (await change(t, EDIT, body="mine\n")).address == f"/{WEB}/pull/1"
    assert [each["name"] for each in await t.bob.get("branches")] == ["main"]


async def test_a_lock_is_announced_and_refuses_the_change(t):
    body = json.dumps({"path": "text"}).encode()
    locks = f"/{WEB}.git/info/lfs/locks"
    await t.ada("POST", locks, body, 201, content_type="application/vnd.git-lfs+json")
    page = await visit(t, "bob", EDIT)
    assert "ada has locked this file" in page.words
    page = await send(page, body="mine\n")
    assert (page.status, page.fields["body"]) == (422, "mine\n")
    assert (await change(t, EDIT, "ada", body="hers\n")).status == 200


# ---------------------------------------------------------------- uploads


async def test_uploads_follow_the_attributes(t):
    await commit(t, {".gitattributes": "*.bat text eol=crlf\n"})
    files = {
        ".gitattributes": LFS.encode(),
        "logo.psd": PICTURE,
        "empty.psd": b"",
        "run.bat": b"a\r\nb\r\n",
        'plain "ü".txt': b"a\r\nb\r\n",
    }
    for _ in range(2):
        page = await change(t, UPLOAD, files=files, path="art")
    assert "nothing would change" in page.words
    stored = {name: await content(t, f"art/{name}") for name in files}
    assert stored.pop("logo.psd").startswith(b"version https://git-lfs")
    assert (await page.visitor.get(f"/{WEB}/raw/main:art/logo.psd")).body == files.pop("logo.psd")
    assert stored == files | {"run.bat": b"a\nb\n"}

    page = await visit(t, "bob", f"/{WEB}/edit/main:art/logo.psd")
    assert "its content is in Git LFS" in page.words
    assert "outside Git LFS" in (await send(page, path="logo.psd")).words
    assert "in Git LFS" in (await send(page, path="art/logo.psd", do="edit", body="x")).words
    assert (await send(page, path="art/new.psd", do="rename")).status == 200
    page = await change(t, f"/{WEB}/new/main:", path="art/typed.psd", body="x")
    assert "upload the file instead" in page.words

    await commit(t, {".lfsconfig": "[lfs]\nurl = https://lfs.invalid/web\n"})
    page = await change(t, UPLOAD, files={"other.psd": b"1"}, path="art")
    assert "on another server" in page.words


async def test_no_typed_text_gets_into_git_lfs_and_no_new_file_past_another_filter(t):
    await commit(t, {".gitattributes": f"{LFS}*.key filter=git-crypt\n", "empty.psd": ""})
    before = await t.tip()
    page = await visit(t, "bob", f"/{WEB}/edit/main:empty.psd")
    assert "body" not in page.fields
    assert "upload the file instead" in (await send(page, do="edit", body="x")).words
    pages = (
        await change(t, f"/{WEB}/new/main:", path="a.key", body="secret"),
        await change(t, EDIT, path="a.key", body="secret"),
        await change(t, UPLOAD, files={"a.key": b"secret"}),
    )
    for page in pages:
        assert "gives a.key to the filter git-crypt" in page.words
    assert await t.tip() == before


async def test_text_auto_leaves_the_line_ends_of_a_file_that_is_stored_with_crlf(t):
    await t.site.commit(WEB, {".gitattributes": "* text=auto\n", "old": "a\r\nb\r\n"})
    await change(t, UPLOAD, files=dict.fromkeys(("old", "new"), b"a\r\nc\r\n"))
    assert (await content(t, "old"), await content(t, "new")) == (b"a\r\nc\r\n", b"a\nc\n")


async def test_a_form_with_too_many_parts_is_not_read_to_its_end(t, monkeypatch):
    monkeypatch.setattr(uploads, "PARTS_MAX", 20)
    page = await change(t, UPLOAD, files={str(n): b"1" for n in range(21)})
    assert "The form data is invalid" in page.words


async def test_files_that_cannot_be_taken_leave_the_texts(t, monkeypatch):
    monkeypatch.setattr(page_request.PageRequest, "files_bytes_max", 1000)
    page = await change(t, UPLOAD, files={"a": b"a", "b": PICTURE}, title="Mine")
    assert (page.status, page.fields["title"]) == (413, "Mine")
    page = await change(t, UPLOAD, files={str(n): b"" for n in range(101)}, title="Mine")
    assert "at most 100 files" in page.words
    page.visitor.cookie = ""
    page.files = {"a": PICTURE}
    page = await send(page)
    assert (page.status, page.fields["title"]) == (401, "Mine")
    assert await subjects(t) == ["Work"]
