"""What the groups of settings share."""

from typing import Annotated

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
)

Positive = Annotated[float, Field(gt=0, le=86_400)]


class Section(BaseModel):
    """The settings of one subject. Its title is their heading in ``settings.md``."""

    # Only ``Config`` validates, so a section needs no validator of its own.
    model_config = ConfigDict(frozen=True, defer_build=True)
