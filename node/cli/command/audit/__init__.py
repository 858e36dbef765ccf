"""``gitquorum audit``: shows who wrote what, when and from where, and verifies the proof of each
change."""
