"""The coordinator and the voter: how one change is claimed, prepared, and committed or aborted."""
