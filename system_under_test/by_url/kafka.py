"""`--client kafka://USER:PASSWORD@HOST:PORT?security.protocol=SASL_SSL`, with any librdkafka setting.

The URL only finds the cluster. After that, the driver connects to the addresses that the brokers advertise.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient
from msgspec.structs import replace

from splitbrain.harness import products as sb
from splitbrain.harness.clients.url_tls import (
    CA_FILE,
    CLIENT_FILE,
    ENCRYPTED,
    NAME_UNCHECKED,
    VERIFIED,
    TlsMode,
    TlsParameter,
)
from splitbrain.harness.clients.urls import CALL_S, UrlClients
from splitbrain.plan import Plan
from splitbrain.system_under_test.kafka import OPTIONS, Kafka
from splitbrain.system_under_test.kafka_client import connection_settings, create_topics

REPLICAS_MAX = 5
MIN_INSYNC_REPLICAS = "min_insync_replicas"


def _default_to_majority(option: sb.Option) -> sb.Option:
    if option.name != MIN_INSYNC_REPLICAS:
        return option
    return replace(option, default=0, minimum=0, help=f"{option.help}; 0: a majority")


def _list_brokers(cluster: sb.Members) -> list[int]:
    """Return the ids of the brokers. Raises `KafkaException`, with the TLS error if there was one."""
    errors: list[KafkaError] = []
    admin = AdminClient(connection_settings(cluster) | {"error_cb": errors.append})
    try:
        return sorted(admin.list_topics(timeout=CALL_S).brokers)
    except KafkaException as timeout:
        admin.poll(0)  # the driver reports the cause only to the callback
        for error in errors:
            if error.name() == "_SSL":
                raise KafkaException(error) from timeout
        raise


class KafkaByUrl(UrlClients, Kafka):
    """Kafka, and servers that speak its protocol."""

    known_parameters = None
    tls_parameters = {
        "security.protocol": TlsParameter(
            choices={
                "plaintext": {TlsMode.OFF},
                "sasl_plaintext": {TlsMode.OFF},
                "ssl": ENCRYPTED,
                "sasl_ssl": ENCRYPTED,
            }
        ),
        "enable.ssl.certificate.verification": TlsParameter(choices={"true": VERIFIED, "false": {TlsMode.UNVERIFIED}}),
        "ssl.endpoint.identification.algorithm": TlsParameter(
            choices={"https": {TlsMode.VERIFY_NAME}, "none": NAME_UNCHECKED}
        ),
        "ssl.ca.location": TlsParameter(VERIFIED, choices={"probe": VERIFIED}, is_path=True),
        "ssl.providers": TlsParameter(ENCRYPTED),
        "ssl.ca.pem": TlsParameter(VERIFIED),
        "ssl.crl.location": CA_FILE,
        **dict.fromkeys(("ssl.certificate.location", "ssl.key.location", "ssl.keystore.location"), CLIENT_FILE),
        **dict.fromkeys(("ssl.certificate.pem", "ssl.key.pem"), TlsParameter(ENCRYPTED)),
        **dict.fromkeys(("ssl.key.password", "ssl.keystore.password"), TlsParameter(ENCRYPTED)),
        **dict.fromkeys(("ssl.cipher.suites", "ssl.curves.list", "ssl.sigalgs.list"), TlsParameter(ENCRYPTED)),
    }
    options = tuple(_default_to_majority(option) for option in OPTIONS)
    defaults = {name: Kafka.defaults[name] for name in ("workload", "rate", "op_timeout_s")}

    def check_plan(self, plan: Plan) -> None:
        """The cluster may have more brokers than the run has nodes."""
        Kafka.check_plan(self, replace(plan, nodes=max(plan.nodes, REPLICAS_MAX)))

    def find_tls_mode(self) -> TlsMode:
        given = self.url.parameters
        if given.get("security.protocol") not in ("ssl", "sasl_ssl"):
            return TlsMode.OFF
        if given.get("enable.ssl.certificate.verification") == "false":
            return TlsMode.UNVERIFIED
        return (
            TlsMode.VERIFY_CA if given.get("ssl.endpoint.identification.algorithm") == "none" else TlsMode.VERIFY_NAME
        )

    def check_login(self) -> None:
        AdminClient({**self.build_login(), "bootstrap.servers": "", "log_level": 0})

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
        brokers = _list_brokers(cluster)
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
