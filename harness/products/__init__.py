"""The API for product definitions: `from splitbrain import products as sb`."""

from __future__ import annotations

from splitbrain.guarantees.table import AllowedViolation, GuaranteeTable, stale_reads
from splitbrain.harness.clients.http import JsonStream, open_http, request_json
from splitbrain.harness.products.faults import failover_fault, product_fault
from splitbrain.harness.products.key_value import CorruptValueError, KeyValue, Pauses, Refused, parse_value
from splitbrain.harness.products.membership import Elastic
from splitbrain.harness.products.recipes import apt, conda, go_module, maven, wheel
from splitbrain.harness.products.sql import Sql
from splitbrain.harness.products.tls import make_certificate, make_tls_context
from splitbrain.history.reasons import Reason
from splitbrain.interfaces.clients import LARGE_VALUE
from splitbrain.interfaces.conditions import Condition, when_option
from splitbrain.interfaces.lifecycle import Lifecycle
from splitbrain.interfaces.product_protocol import Digest, Members, Node, Start, Status
from splitbrain.interfaces.protocols import Option
from splitbrain.interfaces.system import Recipe, System
from splitbrain.interfaces.upgrades import Upgrades

__all__ = [
    "LARGE_VALUE",
    "AllowedViolation",
    "Condition",
    "CorruptValueError",
    "Digest",
    "Elastic",
    "GuaranteeTable",
    "JsonStream",
    "KeyValue",
    "Lifecycle",
    "Members",
    "Node",
    "Option",
    "Pauses",
    "Reason",
    "Recipe",
    "Refused",
    "Sql",
    "Start",
    "Status",
    "System",
    "Upgrades",
    "apt",
    "conda",
    "failover_fault",
    "go_module",
    "make_certificate",
    "make_tls_context",
    "maven",
    "open_http",
    "parse_value",
    "product_fault",
    "request_json",
    "stale_reads",
    "wheel",
    "when_option",
]
