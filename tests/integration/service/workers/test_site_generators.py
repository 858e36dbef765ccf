"""The Markdown with which site generators begin a project is readable."""

import pytest
from markdown_it import MarkdownIt

from node.service.workers.html.markup.markdown import to_html


@pytest.mark.parametrize(
    ("text", "equivalent"),
    [
        ("---\na: 1\n---\n# Title", "```yaml\na: 1\n```\n# Title"),
        ("---\n# Note\n\na: 1\n---", "```yaml\n# Note\n\na: 1\n```"),
        ("--- \n'a': 1\n...\nText", "```yaml\n'a': 1\n```\nText"),
        ("---\n# Note\n---\n", "```yaml\n# Note\n```"),
        ("---\n---\nText\n\n---\n", "Text\n\n---\n"),
        ("+++\na = 1\n+++\nText", "```toml\na = 1\n```\nText"),
        ('{\n  "a": 1\n}\nText', '```json\n{\n  "a": 1\n}\n```\nText'),
        (
            "Run:\n{% highlight ruby linenos %}\n# Note\n\n  a <b\n{% endhighlight %}\nText",
            "Run:\n```ruby\n# Note\n\n  a <b\n```\nText",
        ),
    ],
)
def test_front_matter_and_highlight_blocks_are_code(text, equivalent):
    assert to_html(text) == to_html(equivalent)


@pytest.mark.parametrize(
    "text",
    [
        "---\n# Title\nSome text\n\n---\n",
        "---\n\n# Title\n\n---\n",
        "+++\nnever closed",
        "{% highlight ruby %}\nnever closed",
        "```\n{% highlight ruby %}\na\n{% endhighlight %}\n:::tip\n```",
        "::: info.module",
    ],
)
def test_similar_text_stays_ordinary_markdown(text):
    assert to_html(text) == MarkdownIt().render(text)


@pytest.mark.parametrize(
    ("opening", "title"), [("::: tip", "Tip"), (":::danger[<b>]", "Danger: &lt;b&gt;")]
)
def test_a_callout_has_a_title(opening, title):
    html = to_html(f"{opening}\nInside\n:::\nOutside")
    assert html.endswith(f">{title}</p>\n<p>Inside</p>\n</div>\n<p>Outside</p>\n")


@pytest.mark.parametrize("label", ["js{4}", "rust,ignore", "{python}", "c++", "ts:line-numbers"])
def test_code_is_highlighted_although_its_label_has_options(label):
    assert '<span class="k">return</span>' in to_html(f"```{label}\nreturn 1\n```")
