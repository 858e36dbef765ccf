"""Webhooks: notifies receivers of changes to repositories.
Events are read from the journal, so no push waits for them."""
