"""The values that nodes agree on: names, refs, changes, registers, voter sets and certificates."""
