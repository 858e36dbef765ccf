"""Tests of the transports between nodes, and of RabbitMQ itself."""
