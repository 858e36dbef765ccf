"""The faults of the network. Each counts the packets that it has dropped, reset or delayed."""

import json
from collections import Counter

from tests.longruns.network.topology import HOSTS, RESOLVERS, ROUTER, address, namespace, shell


class Faults:
    def __init__(self):
        self.fired = Counter()
        """The packets that each fault has struck. They are added when the fault is repaired."""
        self._tables = []
        self._thin = False

    def cut(self, *hosts):
        self._filter("cut", [f"{match} counter drop" for host in hosts for match in _of(host)])

    def lose(self, percent):
        """Spares DNS, whose packets end at the router."""
        self._filter("loss", [f"numgen random mod 100 < {percent} counter drop"])

    def lose_large_packets(self, host, bytes_max):
        rules = [f"{match} ip length > {bytes_max} counter drop" for match in _of(host)]
        self._filter("black_hole", rules)

    def block_inbound(self, host, port):
        self._filter("inbound", [f"ip daddr {address(host)} tcp dport {port} counter drop"])

    def forget_connections(self):
        self._strike_open_connections("forgotten", "drop")

    def reset_connections(self):
        self._strike_open_connections("resets", "reject with tcp reset")

    def silence_first_resolver(self):
        """A lookup then takes 5 s, after which the C library asks the second one."""
        self._filter("dns", [f"ip daddr {RESOLVERS[0]} counter drop"], hook="input")

    def limit(self, mbit_per_s):
        """Limits each direction of every link, with a queue of 150 ms."""
        self._thin = True
        for where, link in _link_ends():
            queue = f"tbf rate {mbit_per_s}mbit burst 16kb latency 150ms"
            shell(f"tc qdisc add dev {link} root {queue}", where)

    def repair(self):
        for table in self._tables:
            listed = shell(f"nft --json list table {table}; nft delete table {table}", ROUTER)
            rules = (each["rule"] for each in json.loads(listed)["nftables"] if "rule" in each)
            counters = (part for rule in rules for part in rule["expr"] if "counter" in part)
            self.fired[table] += sum(each["counter"]["packets"] for each in counters)
        self._tables.clear()

        for where, link in _link_ends() if self._thin else ():
            script = f"tc -json -statistics qdisc show dev {link}; tc qdisc delete dev {link} root"
            (queue,) = json.loads(shell(script, where))
            self.fired["thin"] += queue["overlimits"]
        self._thin = False

    def _strike_open_connections(self, table, verdict):
        """Only connections whose first packet the router sees from now on are left alone."""
        rules = [
            "tcp flags & (syn | ack) == syn ct mark set 1",
            "ct mark 1 accept",
            f"meta l4proto tcp counter {verdict}",
        ]
        self._filter(table, rules)

    def _filter(self, table, rules, hook="forward"):
        lines = [
            f"add table {table}",
            f"add chain {table} rules {{ type filter hook {hook} priority 0; }}",
            *(f"add rule {table} rules {rule}" for rule in rules),
        ]
        shell("nft --file -", ROUTER, "\n".join(lines) + "\n")
        self._tables.append(table)


def _of(host):
    return f"ip saddr {address(host)}", f"ip daddr {address(host)}"


def _link_ends():
    for host in HOSTS:
        yield ROUTER, namespace(host)
        yield namespace(host), "uplink"
