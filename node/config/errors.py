"""Says what is wrong with the settings."""


class TlsMissing(ValueError):
    """The settings would send traffic over the network without TLS."""


def plain(error: Exception) -> str:
    """Condenses a multi-line pydantic error into its messages."""
    sentences = getattr(error, "errors", None)
    if not callable(sentences):
        return str(error)
    return "; ".join(_sentence(each["loc"], each["type"], each["msg"]) for each in sentences())


def _sentence(place: tuple[object, ...], kind: str, message: str) -> str:
    field = ".".join(str(part) for part in place)
    if kind == "extra_forbidden":
        return f"{field}: this release has no such setting, so correct or remove it"
    said = message.removeprefix("Value error, ")
    return f"{field}: {said}" if field else said
