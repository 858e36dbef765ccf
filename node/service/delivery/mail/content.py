"""The words of a mail about a pull request, as text and as HTML. No I/O.

Users' text is quoted as it was typed, and is never rendered. So it can neither load an image, nor
imitate the mail's own links.
"""

from collections.abc import Iterator, Sequence
from html import escape
from typing import NamedTuple

from node.records.access.records import SYSTEM
from node.records.pulls import muting
from node.records.pulls.attention import Reason, description_id, is_withdrawn
from node.records.pulls.intents import CAUSES
from node.records.pulls.notes import Note
from node.records.pulls.records import Comment, Pull, Review
from node.service.delivery.mail.message import Mail, one_line
from node.service.delivery.mail.news import BaseDeleted, FailedStatus, WaitingMail
from node.service.delivery.request_events import Pushed

QUOTE_LENGTH_MAX = 4000
QUOTES_MAX = 20

_VERDICTS = {
    "approved": "approved",
    "changes_requested": "requested changes to",
    "commented": "reviewed",
}
_ABOUT_TEXTS = {
    Reason.VETOED,
    Reason.APPROVED,
    Reason.WITHDRAWN,
    Reason.DISMISSED,
    Reason.MENTIONED,
    Reason.GROUP_MENTIONED,
    Reason.ANSWERED,
    Reason.COMMENTED,
}
_WHY = {
    Reason.REQUESTED: "your review was requested",
    Reason.GROUP_REQUESTED: "a review was requested from your group",
    Reason.PUSHED_AFTER_VETO: "you have reviewed this pull request",
    Reason.APPROVAL_OUTDATED: "you have reviewed this pull request",
    Reason.MERGE_ENDED: "you have opened this pull request, or asked for its merge",
    Reason.STATUS_FAILED: "you have opened this pull request, or asked for its merge",
    Reason.MENTIONED: "you were mentioned",
    Reason.GROUP_MENTIONED: "your group was mentioned",
    Reason.ANSWERED: "you have written in this thread",
    Reason.AUTHOR_GONE: "you are an admin of this repository",
    Reason.PROPOSED: "you are an admin of this repository",
}
_HTML_START = '<!DOCTYPE html>\n<html lang="en"><body style="font-family:sans-serif">'
_QUOTE_STYLE = (
    "margin:0 0 1em;padding:0 1em;border-left:4px solid #c8c8c8;"
    "white-space:pre-wrap;overflow-wrap:anywhere"
)


class Place(NamedTuple):
    """Where a mail goes, and where it leads."""

    address: str
    repository: str
    url: str
    """The page of the pull request. Both URLs are empty if the node serves no pages."""
    unsubscribe_url: str


class _Quote(NamedTuple):
    text: str
    label: str = ""
    anchor: str = ""


class _Story(NamedTuple):
    sentence: str
    """Who has done what."""
    anchor: str = ""
    quotes: Sequence[_Quote] = ()


def composed(
    waiting: WaitingMail, pull: Pull, texts: Sequence[Comment], place: Place
) -> Mail | None:
    """``texts`` belong to the notice's ID. Returns ``None`` if they have been deleted."""
    name = f"{place.repository}#{pull.number}"
    story = _story(waiting, pull, texts, name)
    if story is None:
        return None
    why = _WHY.get(waiting.notice.reason, "you have opened this pull request")
    footer = f"You get this mail because {why}. Replies to it are not read."
    return Mail(
        to=place.address,
        subject=f"[{place.repository}] {pull.title} (#{pull.number})",
        text=_text(story, place, footer),
        html=_html(story, pull, place, footer) if place.url else "",
        key=f"{waiting.news.id} {place.address}",  # the account may be renamed before a repeat
        thread=f"pull {muting.key_of(pull)}",
        by=waiting.notice.by if _is_person(waiting.notice.by) else "",
        at_ms=waiting.news.at_ms,
        unsubscribe_url=place.unsubscribe_url,
    )


def _story(waiting: WaitingMail, pull: Pull, texts: Sequence[Comment], name: str) -> _Story | None:
    notice = waiting.notice
    cause = waiting.news.cause
    by = notice.by
    if isinstance(cause, FailedStatus):
        sentence = (
            f"The required status {cause.context} has failed on {name}, at {cause.commit[:7]}."
        )
        return _Story(sentence, "merge", [_Quote(f"{cause.description}\n{cause.url}")])
    if isinstance(cause, Pushed):
        pushed = f"{by} pushed {cause.new[:7]} to {name}"
        if notice.reason is Reason.PUSHED_AFTER_VETO:
            return _Story(f"{pushed} after you requested changes.", "merge")
        return _Story(f"{pushed}, so your approval no longer counts.", "merge")
    if isinstance(cause, BaseDeleted) or notice.reason is Reason.APPROVAL_OUTDATED:
        moved = f"The base of {name} is now {pull.base}"
        return _Story(f"{moved}, so your approval no longer counts.", "merge")

    if notice.reason is Reason.AUTHOR_GONE:
        gone = f"{name} waits for you, because {pull.author} can no longer write there."
        return _Story(f"{gone} Request a review, merge it, or close it.", "waiting")
    if notice.reason is Reason.PROPOSED:
        proposed = f"{pull.author} has proposed {name}, and nobody is asked for a review."
        return _Story(f"{proposed} Review it, or request a review.", "waiting")
    if notice.reason is Reason.DECLINED:
        return _of_decline(by, pull, name)
    if notice.reason in (Reason.REQUESTED, Reason.GROUP_REQUESTED):
        return _of_request(waiting, pull, name)
    if notice.reason in _ABOUT_TEXTS:
        return _of_texts(waiting, pull, texts, name)
    return _of_outcome(waiting, cause, name)


def _of_request(waiting: WaitingMail, pull: Pull, name: str) -> _Story:
    notice = waiting.notice
    whom = "you" if notice.reason is Reason.REQUESTED else f"your group {notice.name}"
    sentence = f"{notice.by} asked {whom} to review {name}."
    if not _is_person(notice.by):
        sentence = f"{name} by {pull.author} needs a review from {whom}."
    return _Story(sentence, quotes=[_Quote(pull.body or "")])


def _of_decline(by: str, pull: Pull, name: str) -> _Story:
    if any(done.login == by for done in pull.done):
        return _Story(f"{by} declined to review {name}.", "waiting")
    return _Story(f"{by} removed a request for a review of {name}.", "waiting")


def _of_texts(
    waiting: WaitingMail, pull: Pull, texts: Sequence[Comment], name: str
) -> _Story | None:
    notice = waiting.notice
    cause = waiting.news.cause
    whom = f"your group {notice.name}" if notice.reason.is_for_group else "you"
    if isinstance(cause, Note) and cause.mentioned:
        sentence = f"{notice.by} edited a text of {name}, and mentioned {whom}."
        if notice.id == description_id(pull):
            return _Story(sentence, quotes=[_Quote(pull.body or "")])
        edited = next((each for each in texts if each.id == notice.id), None)
        return _Story(sentence, _anchor_of(edited), [_quote_of(edited)]) if edited else None
    if notice.id == description_id(pull):
        sentence = f"{notice.by} opened {name}, and mentioned {whom}."
        return _Story(sentence, quotes=[_Quote(pull.body or "")])
    quotes = [_quote_of(each) for each in sorted(texts, key=lambda each: each.kind != "review")]
    review = next((each for each in pull.reviews if each.id == notice.id), None)
    if review and (texts or review.verdict != "commented"):
        return _Story(_of_review(review, name), f"pullrequestreview-{review.id}", quotes)
    if not texts:
        return None

    verb = "commented on"
    dismissed = {each.dismissal.comment: each for each in pull.reviews if each.dismissal}
    if notice.id in dismissed:
        verb = f"{'withdrew' if is_withdrawn(dismissed[notice.id]) else 'dismissed'} a review of"
    elif texts[0].reply_to:
        verb = "replied on"
    return _Story(f"{notice.by} {verb} {name}.", _anchor_of(texts[0]), quotes)


def _of_review(review: Review, name: str) -> str:
    sentence = f"{review.author} {_VERDICTS[review.verdict]} {name}."
    ended = "withdrawn" if is_withdrawn(review) else "dismissed"
    return f"{sentence} That review has been {ended} since." if review.dismissal else sentence


def _of_outcome(waiting: WaitingMail, note: Note, name: str) -> _Story:
    notice = waiting.notice
    if notice.reason is Reason.MERGED and note.giver:
        return _Story(f"{name} was merged into {note.base}, as {note.giver} had asked.", "merge")
    if notice.reason is Reason.MERGED:
        return _Story(f"{notice.by} merged {name} into {note.base}.", "merge")
    if note.departure is None or note.state == "closed":
        return _Story(f"{waiting.news.by} closed {name} without merging it.", "merge")
    # The departure's detail is not for guests, so only the page has it.
    because = CAUSES[note.departure.cause]
    if note.departure.cause == "cancelled" and notice.by:
        because = f"{notice.by} cancelled it"
    failures = [
        _Quote(f"{each.context} has failed at {each.commit[:7]}.\n{each.description}\n{each.url}")
        for each in waiting.news.failures[:QUOTES_MAX]
    ]
    sentence = f"The automatic merge of {name} has ended, because {because}."
    return _Story(sentence, "merge", failures)


def _is_person(login: str) -> bool:
    """The cluster itself asks code owners for reviews."""
    return login not in ("", SYSTEM) and "/" not in login


def _quote_of(comment: Comment) -> _Quote:
    place = comment.anchor
    if place is None:
        return _Quote(comment.body)
    label = place.path if place.is_whole_file else f"{place.path}, line {place.line}"
    return _Quote(comment.body, one_line(label), _anchor_of(comment))


def _anchor_of(comment: Comment) -> str:
    if comment.kind == "review":
        return f"pullrequestreview-{comment.id}"
    return f"discussion_r{comment.id}" if comment.kind == "line" else f"issuecomment-{comment.id}"


def _shown(quotes: Sequence[_Quote]) -> Iterator[_Quote]:
    for quote in quotes[:QUOTES_MAX]:
        text = "\n".join(map(_printable, quote.text[:QUOTE_LENGTH_MAX].splitlines())).strip("\n")
        if text.strip():
            is_cut = len(quote.text) > QUOTE_LENGTH_MAX
            yield quote._replace(text=f"{text} […]" if is_cut else text)


def _printable(line: str) -> str:
    """Removes control characters, which a mail reader in a terminal may obey."""
    return "".join(each for each in line if each == "\t" or " " <= each < "\x7f" or each > "\x9f")


def _more(story: _Story) -> list[str]:
    count = len(story.quotes) - QUOTES_MAX
    return [f"The review has {count} more."] if count > 0 else []


def _link(place: Place, anchor: str) -> str:
    return f"{place.url}#{anchor}" if anchor else place.url


def _text(story: _Story, place: Place, footer: str) -> str:
    parts = [one_line(story.sentence)]
    for quote in _shown(story.quotes):
        lines = [f"> {line}".rstrip() for line in quote.text.split("\n")]
        parts.append("\n".join([f"On {quote.label}:", *lines] if quote.label else lines))
    parts += _more(story)
    leave = "To get no more mail, ask an admin to remove your address."
    if place.url:
        parts.append(_link(place, story.anchor))
        leave = f"Mute this pull request, or turn mail off:\n{place.unsubscribe_url}"
    parts.append(f"-- \n{footer}\n{leave}")
    return "\n\n".join(parts) + "\n"


def _html(story: _Story, pull: Pull, place: Place, footer: str) -> str:
    parts = [f"<p>{escape(one_line(story.sentence))}</p>"]
    for quote in _shown(story.quotes):
        if quote.label:
            link = _tag_a(_link(place, quote.anchor), quote.label)
            parts.append(f'<p style="margin-bottom:.3em">On {link}:</p>')
        parts.append(f'<blockquote style="{_QUOTE_STYLE}">{escape(quote.text)}</blockquote>')
    parts += [f"<p>{each}</p>" for each in _more(story)]
    title = f"View #{pull.number}: {one_line(pull.title)}"
    parts.append(f"<p>{_tag_a(_link(place, story.anchor), title)}</p>")
    leave = _tag_a(place.unsubscribe_url, "Mute this pull request, or turn mail off")
    parts.append(f'<p style="color:#666;font-size:small">{footer}<br>{leave}</p>')
    body = "\n".join(parts)
    return f"{_HTML_START}\n{body}\n</body></html>\n"


def _tag_a(url: str, text: str) -> str:
    return f'<a href="{escape(url)}">{escape(text)}</a>'
