"""Derives the command, the variables, the port and the stop signal of a custom system from its image."""

from __future__ import annotations

import os
import re
import shlex
import signal
from collections.abc import Sequence
from typing import Final

from splitbrain.base.errors import PlanError
from splitbrain.harness.products.placeholders import QUOTED
from splitbrain.interfaces.product_protocol import Image

VARIABLE: Final = re.compile(r"(?:^|(?<==))\$(?:([A-Za-z_]\w*)|\{([A-Za-z_]\w*)\})$")
LITERAL_DOLLAR: Final = "\0"
"""Stands for a dollar sign in single quotes or after a backslash, while variables are expanded."""
REAL_TIME_SIGNALS: Final = {"RTMIN": 34, "RTMAX": 64}
COMMAND_END: Final = re.compile(r"[|;#\n]|(?<![&>])&(?![&>])")
"""Shell syntax after which appended arguments would miss the server. Before `&&`, a script only prepares."""


def split_words(flag: str, text: str) -> list[str]:
    """Split a value as a shell does. `${NAME}`, as a word or after its `=`, is read from our environment.

    Raises:
        PlanError: A quote is not closed, or a variable is not set.
    """
    text = QUOTED.sub(_hide_literal_dollars, text)
    if re.search(r"""=["']?\$\{\w+:?-""", text):
        raise PlanError(f"{flag} has no shell, so a variable cannot have a default.")
    try:
        words = [VARIABLE.sub(lambda match: os.environ[match[1] or match[2]], word) for word in shlex.split(text)]
    except ValueError as error:
        raise PlanError(f"{flag}: {str(error).lower()}.") from error
    except KeyError as error:
        raise PlanError(f"{flag}: the environment variable {error.args[0]} is not set.") from error
    return [word.replace(LITERAL_DOLLAR, "$") for word in words]


def _hide_literal_dollars(quoted: re.Match[str]) -> str:
    return quoted[0] if quoted[0].startswith('"') else quoted[0].replace("$", LITERAL_DOLLAR)


def parse_variables(text: str) -> dict[str, str]:
    """Parse the value of `--server-env`. Raises PlanError unless every word is NAME=VALUE."""
    words = split_words("--server-env", text)
    if not all(re.match(r"[^=]+=", word) for word in words):
        raise PlanError("--server-env takes NAME=VALUE, separated by spaces. Quote a value that contains spaces.")
    return dict(word.split("=", 1) for word in words)


def build_command(image: Image, arguments: Sequence[str]) -> list[str]:
    """Return the image's command line. Arguments extend its CMD if they begin with a flag, and otherwise replace it.

    Raises:
        PlanError: There is no program to run, or the arguments might not reach it.
    """
    if arguments and not arguments[0].startswith("-"):
        command = list(image.entrypoint)
    elif not (command := [*image.entrypoint, *image.command]):
        raise PlanError(f"The image {image.name} has no ENTRYPOINT or CMD: specify --server CMD.")
    for start in range(len(command) if arguments else 0):
        match command[start:]:
            case [shell, flags, script, *rest] if shell.endswith("sh") and re.fullmatch("-[a-z]*c", flags):
                last = len(rest[1:]) + len(arguments)
                if re.search(rf"\$\{{?([@*0]|{last})", script):  # it passes its arguments on; the first becomes $0
                    return [*command, *([] if rest or "$0" in script else [shell]), *arguments]
                return [*command[:start], shell, flags, _pass_arguments(image, script.strip()), shell, *arguments]
    return [*command, *arguments]


def _pass_arguments(image: Image, script: str) -> str:
    """Make the shell form of a command, as in `CMD serve --fast`, take arguments. It would ignore them."""
    if COMMAND_END.search(script.rpartition("exec ")[2]) or re.search(r"\$\{?\d", script):
        raise PlanError(
            f"--server-args cannot be added to the shell command of the image {image.name}:"
            " specify the whole command with --server, or use --server-env."
        )
    return f'{script} "$@"'


def choose_port(image: Image, protocol_port: int, *, is_passed: bool) -> int:
    """Return the port at which the image's server listens for clients; 0 if nothing suggests one.

    Args:
        protocol_port: The usual port of the client's URL; 0 if there is none.
        is_passed: Whether the server gets `{port}`.

    Raises:
        PlanError: It could be any of several ports.
    """
    if protocol_port in image.ports:
        return protocol_port
    if len(image.ports) == 1:
        return image.ports[0]
    if is_passed:
        return 0
    if image.ports:
        ports = ", ".join(map(str, image.ports))
        raise PlanError(f"The image {image.name} exposes the ports {ports}: choose one with --server-port.")
    return protocol_port


def find_stop_signal(image: Image) -> str:
    """Return the name of the image's STOPSIGNAL, or the number of a real-time signal; by default "SIGTERM"."""
    written = image.stop_signal.upper().removeprefix("SIG")
    if match := re.fullmatch(r"(RTMIN|RTMAX)([+-]\d+)?", written):
        return str(REAL_TIME_SIGNALS[match[1]] + int(match[2] or 0))
    default = written if written.isdecimal() else "SIGTERM"
    return next((each.name for each in signal.Signals if written in (each.name[3:], str(each.value))), default)
