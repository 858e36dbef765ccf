"""The forms for SSH keys: an account's keys on the account page, and deploy keys in a repository's settings."""

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import Page, PageRequest
from node.access.records import keys_of
from node.access.ssh_keys import public_key
from node.protocol.model.names import check_token_name


async def add(req: PageRequest, holder: str, fields: Fields) -> Page | None:
    name, may = check_token_name(fields.get("name", "").strip()), "write" if fields.get("may") == "write" else "read"
    try:
        key = public_key(fields.get("key", ""))
    except ValueError as error:
        raise NotDone(f"Not done: {error}.", at="key") from error
    await req.service.access.try_refresh()
    if (old := keys_of(req.service.access.snapshot.records.get(holder)).get(name)) and old.key.split()[:2] != key.split():
        raise NotDone(f"Not done: there is already a key named {name}. Choose another name, or remove the old key.", 409)
    message = f"Anyone with the private key can {'read and push' if may == 'write' else 'read'} as {holder}."
    if asked := forms.question(req, fields, f"Add the key {name}", message, opens=True):
        return asked
    forms.check(req, await req.service.edits.edit(req.by, {holder: {"keys": {name: {"key": key, "may": may}}}}))
    return None


async def remove(req: PageRequest, holder: str, fields: Fields) -> Page | None:
    name = check_token_name(fields.get("name", ""))
    if asked := forms.question(req, fields, f"Remove the key {name}", "Clients that use it lose access."):
        return asked
    forms.check(req, await req.service.edits.edit(req.by, {holder: {"keys": {name: None}}}))
    return None


CHANGES = {"key": add, "unkey": remove}
