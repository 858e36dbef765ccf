"""A site with a terminal, for tests of whose credentials work."""

import json


class Company:
    def __init__(self, web, shell):
        self.web = web
        self.shell = shell
        self.run = shell.run

    async def json(self, line, token=None):
        return json.loads((await self.run(f"{line} --json", token=token)).out)

    async def secret(self, line, token=None):
        return (await self.json(line, token))["token"]

    async def works(self, token):
        await self.web.service.access.refresh()
        return (await self.shell.rest("GET", "/whoami", token=token)).ok

    async def record(self, name):
        await self.web.service.access.refresh()
        return self.web.service.access.state.record(name)
