"""Steps that the tests of settings share."""

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from playwright.sync_api import expect

from node.cli.client.rest import request
from tests.browser.chromium import press


def call(scene, method, path, body=None):
    answer = request(scene.url, method, path, body=body, timeout_s=60)
    assert answer.ok, answer
    return answer.body


def record(scene, name):
    return call(scene, "GET", "/access")["records"].get(name, {})


def confirm(page, person):
    page.fill("#token", person.token)
    press(page, "Confirm")


def says(page, text):
    expect(page.locator("main")).to_contain_text(text)


def new_key():
    key = Ed25519PrivateKey.generate().public_key()
    return key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
