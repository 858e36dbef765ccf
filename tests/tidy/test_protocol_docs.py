"""The state machine tables in node/protocol/STATES.md match the code."""

from tools.generate import protocol


def test_diagrams_and_tables_match_the_code() -> None:
    text = protocol.DOCUMENT.read_text()
    assert protocol.rendered() == text, "run: make generate-protocol"


def test_every_state_has_a_description_in_the_protocol_docs() -> None:
    for name, part in protocol.parts().items():
        assert "|  |" not in part, name
