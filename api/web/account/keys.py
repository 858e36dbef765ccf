"""The forms for SSH keys: an account's keys on the account page, and deploy keys in a repository's
settings."""

from api.web import forms, shown
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from node.protocol.model.names import check_token_name
from node.records.access.credentials.ssh_keys import public_key
from node.records.access.records import Record, keys_of


async def add(req: PageRequest, fields: Fields) -> None:
    name = forms.label_in(fields)
    may = "write" if fields.get("may") == "write" else "read"
    try:
        key = public_key(fields.get("key", ""))
    except ValueError as error:
        raise NotDone(f"Not done: {error}.", at="key") from error

    def patch_of(record: Record | None) -> object:
        old = keys_of(record).get(name)
        if old and old.key.split()[:2] != key.split():
            raise NotDone(
                f"Not done: there is already a key named {name}. Choose another name, "
                "or remove the old key.",
                409,
            )
        return {"keys": {name: {"key": key, "may": may}}}

    holder = forms.record_of(req)
    # A refusal comes before the question for the token.
    await req.service.edits.apply(req.by, {holder: patch_of}, dry_run=True)
    message = (
        "Anyone with the private key can "
        f"{'read and push' if may == 'write' else 'read'} as {holder}."
    )
    forms.confirm(req, fields, f"Add the key {name}", message, opens=True)
    await forms.edit(req, patch_of)


async def remove(req: PageRequest, fields: Fields) -> None:
    name = check_token_name(fields.get("name", ""))

    def require_shown(record: Record | None) -> None:
        key = keys_of(record).get(name)
        shown.require_same(fields, "key", key and key.fingerprint)

    forms.confirm(req, fields, f"Remove the key {name}", "Clients that use it lose access.")
    await forms.edit(req, {"keys": {name: None}}, require_shown)


CHANGES: dict[str, forms.Change] = {"key": add, "unkey": remove}
