"""``gitquorum repo import``: copies repositories from any other Git server, and keeps them up to date."""
