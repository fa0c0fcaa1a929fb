"""A TLS certificate for one run, for servers that admit clients and peers by certificate.

All nodes and clients share it, and each trusts nothing else. Its key is derived from the run's password.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from ipaddress import ip_address
from ssl import PROTOCOL_TLS_CLIENT, SSLContext
from tempfile import NamedTemporaryFile
from typing import Final

from splitbrain.interfaces.product_protocol import LOOPBACK, Members

# A clock fault must not make the certificate expire.
VALID_FROM: Final = datetime(1970, 1, 1, tzinfo=UTC)
VALID_UNTIL: Final = datetime(2999, 1, 1, tzinfo=UTC)


@dataclass(frozen=True)
class TlsCertificate:
    """A self-signed certificate and its private key, both as PEM."""

    certificate: bytes
    key: bytes


def make_certificate(cluster: Members) -> TlsCertificate:
    """Make the certificate for the hosts of a cluster. Ed25519 is deterministic, so all calls agree."""
    return _make_certificate(cluster.password, tuple(node.host for node in cluster.nodes))


def make_tls_context(cluster: Members) -> SSLContext:
    """Return the context of a client that trusts only the cluster's certificate, and presents it on request."""
    servers = cluster.behind or cluster
    return _make_context(cluster.password, tuple(node.host for node in servers.nodes))


def _make_certificate(password: str, hosts: tuple[str, ...]) -> TlsCertificate:
    # Imported late: cryptography would slow the start of every product.
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    names: list[x509.GeneralName] = []
    for host in dict.fromkeys([*hosts, LOOPBACK]):  # a proxy for the clients listens on loopback
        try:
            names.append(x509.IPAddress(ip_address(host)))
        except ValueError:
            names.append(x509.DNSName(host))

    key = Ed25519PrivateKey.from_private_bytes(hashlib.sha256(password.encode()).digest())
    name = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "splitbrain")])
    builder = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=1,
        not_valid_before=VALID_FROM,
        not_valid_after=VALID_UNTIL,
    )
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return TlsCertificate(
        certificate=builder.sign(key, algorithm=None).public_bytes(Encoding.PEM),
        key=key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )


@lru_cache(maxsize=4)
def _make_context(password: str, hosts: tuple[str, ...]) -> SSLContext:
    identity = _make_certificate(password, hosts)
    context = SSLContext(PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=identity.certificate.decode())
    with NamedTemporaryFile() as file:  # `ssl` reads keys only from files; this one is private
        file.write(identity.key + identity.certificate)
        file.flush()
        context.load_cert_chain(file.name)
    return context
