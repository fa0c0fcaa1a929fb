"""`--client kafka://USER:PASSWORD@HOST:PORT?security.protocol=SASL_SSL`, with any setting of librdkafka.

The URL only finds the cluster. After that, the driver connects to the addresses that the brokers advertise.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient
from msgspec.structs import replace

from splitbrain.harness import products as sb
from splitbrain.harness.plan import Plan
from splitbrain.harness.products.client_urls import CALL_S, UrlClients
from splitbrain.system_under_test.kafka import OPTIONS, Kafka
from splitbrain.system_under_test.kafka_client import connection_settings, create_topics

REPLICAS_MAX = 5
MIN_INSYNC_REPLICAS = "min_insync_replicas"


def _default_to_majority(option: sb.Option) -> sb.Option:
    if option.name != MIN_INSYNC_REPLICAS:
        return option
    return replace(option, default=0, least=0, help=f"{option.help}; 0: a majority")


class KafkaByUrl(UrlClients, Kafka):
    """Kafka, and servers that speak its protocol."""

    known_parameters = None
    options = tuple(_default_to_majority(option) for option in OPTIONS)
    defaults = {name: Kafka.defaults[name] for name in ("workload", "rate", "op_timeout_s")}

    def check_plan(self, plan: Plan) -> None:
        """The cluster may have more brokers than the run has nodes."""
        super().check_plan(replace(plan, nodes=max(plan.nodes, REPLICAS_MAX)))

    def build_login(self) -> Mapping[str, Any]:
        login = {}
        if self.url.user:
            login = {
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "PLAIN",
                "sasl.username": self.url.user,
                "sasl.password": self.url.password,
            }
        return {**login, **self.url.parameters}

    def prepare(self, cluster: sb.Members, options: Mapping[str, Any]) -> None:
        """Create the topic, with a replica on every broker, or on five of them."""
        admin = AdminClient(connection_settings(cluster))
        brokers = sorted(admin.list_topics(timeout=CALL_S).brokers)
        addresses = {(node.host, node.ports["client"]) for node in cluster.nodes}
        if len(brokers) < len(addresses):
            raise OSError(f"the cluster has {len(brokers)} brokers, and the run has {len(addresses)} nodes")
        replicas = brokers[:REPLICAS_MAX]
        in_sync = options[MIN_INSYNC_REPLICAS] or len(replicas) // 2 + 1
        try:
            create_topics(cluster, replicas, {**options, MIN_INSYNC_REPLICAS: in_sync})
        except KafkaException as error:
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:  # else an earlier attempt has created it
                raise

    def remove(self, cluster: sb.Members) -> None:
        """Kafka drops a group once it has no members, and no offsets in a topic that exists."""
        admin = AdminClient(connection_settings(cluster))
        try:
            admin.delete_topics([cluster.name], request_timeout=CALL_S)[cluster.name].result()
        except KafkaException as error:
            if error.args[0].code() != KafkaError.UNKNOWN_TOPIC_OR_PART:
                raise
