"""Webhooks and push mirrors: tells other servers of changes to repositories.
Events are read from the journal, so no push waits for them."""
