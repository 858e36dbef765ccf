"""A request's conversation."""

from api.web.page_request import Page, PageRequest
from api.web.pulls.texts import rendered
from api.web.pulls.viewed import pull_page, viewed


async def show(req: PageRequest) -> Page:
    view = await viewed(req)
    ids = {entry.id for entry in view.pull.comments}
    comments = await req.service.pulls.reader.store.comments(req.register, view.stored, ids)
    bodies = {each.id: each.body for each in comments}
    texts = await rendered(req, {0: view.pull.body or "", **bodies})
    template = "pull_conversation.html"
    return pull_page(req, view, template, "conversation", comments=comments, texts=texts)
