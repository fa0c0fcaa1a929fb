"""Validates the TLS parameters of `--client URL`, in the same way for every scheme.

Drivers silently ignore a parameter that does not fit the others, such as a CA file on a plaintext connection. So each
scheme says which `TlsMode` a URL selects, and lists the modes in which each of its parameters takes effect. A URL is
rejected unless all of its TLS parameters do.
"""

from __future__ import annotations

import os
import re
import ssl
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from splitbrain.base.errors import PlanError, suggest_name


class TlsMode(Enum):
    """A client's TLS requirement. The values are for messages."""

    OFF = "no TLS"
    OPTIONAL = "TLS with a fallback to plaintext"
    UNVERIFIED = "TLS without certificate verification"
    VERIFY_CA = "TLS that verifies the certificate but not the host name"
    VERIFY_NAME = "TLS that verifies the certificate and the host name"


ANY_MODE: Final = frozenset(TlsMode)
VERIFIED: Final = frozenset({TlsMode.VERIFY_CA, TlsMode.VERIFY_NAME})
ENCRYPTED: Final = VERIFIED | {TlsMode.UNVERIFIED}
NAME_UNCHECKED: Final = ENCRYPTED - {TlsMode.VERIFY_NAME}
TLS_LIKE_NAME: Final = re.compile("ssl|tls", re.IGNORECASE)


@dataclass(frozen=True)
class TlsParameter:
    """A TLS parameter of a URL scheme.

    Attributes:
        modes: The modes in which it takes effect with a value that is not in `choices`; empty if it has no such value.
        choices: Its keywords in lower case, each with the modes in which it takes effect.
        is_path: Whether any other value must name a readable file or directory.
        needs: Another parameter, without which this one has no effect.
    """

    modes: Set[TlsMode] = frozenset()
    choices: Mapping[str, Set[TlsMode]] = field(default_factory=dict)
    is_path: bool = False
    needs: str = ""


CA_FILE: Final = TlsParameter(VERIFIED, is_path=True)
CLIENT_FILE: Final = TlsParameter(ENCRYPTED, is_path=True)


def normalize_tls_parameters(given: Mapping[str, str], known: Mapping[str, TlsParameter]) -> dict[str, str]:
    """Return all parameters of a URL, with TLS keywords in lower case.

    Raises:
        PlanError: A TLS parameter or its value is unknown, or a file or parameter that it needs is missing.
    """
    normalized = dict(given)
    for name, value in given.items():
        parameter = known.get(name)
        if parameter is None:
            if TLS_LIKE_NAME.search(name):
                raise PlanError(f"--client: there is no TLS parameter {name!r}.{suggest_name(name, known)}")
        elif value.lower() in parameter.choices:
            normalized[name] = value.lower()
        elif not parameter.modes:
            raise PlanError(f"--client: the TLS parameter {name} must be one of {', '.join(parameter.choices)}.")
        elif parameter.is_path and not os.access(value, os.R_OK):
            raise PlanError(f"--client: the TLS parameter {name} names a file that cannot be read.")
        elif parameter.needs and parameter.needs not in given:
            raise PlanError(f"--client: the TLS parameter {name} needs {parameter.needs}.")
    return normalized


def check_tls_mode(mode: TlsMode, given: Mapping[str, str], known: Mapping[str, TlsParameter]) -> None:
    """Raise `PlanError` if one of the normalized parameters would have no effect in this mode."""
    for name, value in given.items():
        if name in known and mode not in known[name].choices.get(value, known[name].modes):
            raise PlanError(
                f"--client: {name} contradicts the rest of the URL, which selects {mode.value}."
                ' See "TLS" in docs/reference/custom-server.md.'
            )


def make_client_context(mode: TlsMode, ca: str | None, certificate: str | None, key: str | None) -> ssl.SSLContext:
    """Build the context for an encrypted mode from the paths of PEM files. Without `ca`, it trusts the system's CAs.

    Raises:
        OSError: A file cannot be loaded.
    """
    context = ssl.create_default_context(cafile=ca) if mode in VERIFIED else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 sets it, and MySQL's generated certificates fail it
    context.check_hostname = mode is TlsMode.VERIFY_NAME
    context.verify_mode = ssl.CERT_REQUIRED if mode in VERIFIED else ssl.CERT_NONE
    if certificate:
        context.load_cert_chain(certificate, key)
    return context
