"""Messages between nodes: signed envelopes, RabbitMQ and direct HTTP.

It implements the transports of ``node/common/ports``, and is the only part that imports pika.

It may import ``cluster``, ``common`` and ``protocol``.
"""
