"""The placeholders in a user's shell commands, such as `{port}`, and typos in them.

    {node} {number} {host} {port} {data}     of the node that the command is for
    {port:raft}                              another port of it
    {peers} {addresses} {others} {each}      lists of nodes (`LISTS`); `{first}` is a list of one
    {addresses:raft}                         a list with another port
    {addresses:http://{host}:{port}}         a list with this text for each node
    {etcd.addresses} {replicas.first}        a list of the nodes of another group
    {if-first:TEXT} {unless-first:TEXT}      text for the first node only, or for all others
    {if-wiped:TEXT} {unless-wiped:TEXT}      likewise for a node that a membership change has wiped
    {leader} {follower} {leader:{host}}      in the commands of faults: the name of such a node, or a text for it

Braces have other uses: `${VAR}`, JSON, awk, jq, templates. So a word in braces is rejected only if it resembles a
placeholder. Those other uses are nearly always quoted, so between quotes only two swapped letters count as a typo.
"""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from splitbrain.base.errors import PlanError, suggest_name
from splitbrain.harness.clients.programs import format_address
from splitbrain.interfaces.product_protocol import Node

VALUES: Final = ("node", "host", "port", "data", "number")
LISTS: Final = ("peers", "addresses", "others", "each", "first")
CONDITIONS: Final = ("if-first", "unless-first", "if-wiped", "unless-wiped")
NAMES: Final = (*VALUES, *LISTS)
CLIENT_PORT: Final = "client"
GROUP_PREFIX: Final = r"(?:[A-Za-z][\w-]*\.(?=" + "|".join(LISTS) + "))?"
OPENING: Final = re.compile(r"(?<!\$)\{" + GROUP_PREFIX + "(" + "|".join((*NAMES, *CONDITIONS)) + r")([:}])")
PORT_NAME: Final = re.compile(r"[A-Za-z][\w-]*")
ROLE_OPENING: Final = re.compile(r"(?<!\$)\{(leader|follower)([:}])")
WORD_IN_BRACES: Final = re.compile(r"(?<![$%{])\{([A-Za-z][\w-]*)\}")
"""Not `${VAR}` of a shell, `%{http_code}` of curl, or `{{name}}` of a template."""
WORD_BEFORE_COLON: Final = re.compile(r"(?<![$%{])\{([A-Za-z][\w-]*):")
ANOTHER_PORT: Final = re.compile(r"port[_-]?(\d+)|port[_-](\w+)|(\w+?)[_-]?port", re.IGNORECASE)
"""Matches "port2", "port_raft" and "raft_port"."""
QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\"""", re.DOTALL)
DEPTH_MAX: Final = 50
SIMILARITY_MIN: Final = 0.75
SYNONYMS: Final = {
    "{number}": "id index n i num nr node_id node_index node_number node_num nodeid server_id",
    "{addresses}": "addrs hosts nodes members cluster seeds endpoints servers peer_list peer_addresses",
    "{host}:{port}": "address addr endpoint",
    "{host}": "ip",
    "{node}": "name",
    "{data}": "dir",
    "{first}": "seed join leader primary master first_node first_address",
    "{first:{host}}": "first_host",
    "{first:{port}}": "first_port",
    "{if-first:TEXT}": "is_first if_first bootstrap",
}
"""For each placeholder, the names that users commonly try instead."""
ROLE_SYNONYMS: Final = {"leader": "leader primary master", "follower": "follower candidate standby replica successor"}


class _Placeholder(NamedTuple):
    """`argument` is the text after the colon, or None. `start` and `stop` are indexes in the command."""

    name: str
    argument: str | None
    start: int
    stop: int
    group: str = ""


# ── filling in ───────────────────────────────────────────────────────────────────────────────────────────────────────


def fill_placeholders(command: str, node: Node, nodes: Sequence[Node]) -> str:
    """Replace the placeholders in a command by values that are quoted for the shell.

    Args:
        node: The node that the command is for.
        nodes: All nodes, in order. They have every port that the command names.

    Raises:
        PlanError: It names a group that does not exist, or a port that the group does not have.
    """
    if all(other.name != node.name for other in nodes):
        nodes = node.members.nodes  # those of its own group
        reject_unknown_ports(node.name, command, node.ports)
    parts = []
    position = 0
    for placeholder in _find_placeholders(command):
        parts += [command[position : placeholder.start], _fill(placeholder, node, nodes)]
        position = placeholder.stop
    return "".join([*parts, command[position:]])


def _fill(placeholder: _Placeholder, node: Node, nodes: Sequence[Node]) -> str:
    name = placeholder.name
    number = [other.name for other in nodes].index(node.name) + 1
    if name in CONDITIONS:
        holds = number == 1 if name.endswith("-first") else node.name in node.members.wiped
        applies = holds == name.startswith("if-")
        return fill_placeholders(placeholder.argument or "", node, nodes) if applies else ""
    if name in LISTS:
        return _fill_list(placeholder, node, nodes)
    if name == "port":
        return str(node.ports[placeholder.argument or CLIENT_PORT])
    values = {"node": node.name, "number": str(number), "host": node.host, "data": node.data}
    return shlex.quote(values[name])


def _fill_list(placeholder: _Placeholder, node: Node, nodes: Sequence[Node]) -> str:
    name = placeholder.name
    if placeholder.group:
        nodes = _find_group(placeholder, node)
    listed = nodes
    if name == "first":
        listed = nodes[:1]
    elif name == "others":
        listed = [other for other in nodes if other.name != node.name]

    argument = placeholder.argument or CLIENT_PORT
    entries = []
    for other in listed:
        if PORT_NAME.fullmatch(argument):
            label = f"{other.name}=" if name == "peers" else ""
            entries.append(shlex.quote(label + format_address(other.host, other.ports[argument])))
        else:
            entries.append(fill_placeholders(argument, other, nodes))
    return (" " if name == "each" else ",").join(entries)


def _find_group(placeholder: _Placeholder, node: Node) -> Sequence[Node]:
    """Return the nodes of the group that a list names."""
    groups = node.members.groups
    name = placeholder.group
    where = f"{{{name}.{placeholder.name}}}"
    if name not in groups:
        raise PlanError(f"{where}: the plan has no group {name!r}.{suggest_name(name, groups)}")
    reject_unknown_ports(where, f"{{addresses:{placeholder.argument or CLIENT_PORT}}}", groups[name][0].ports)
    return groups[name]


def list_port_names(command: str) -> list[str]:
    """List the ports that a command names besides the clients' port, in the order of their first use.

    >>> list_port_names("db --raft {port:raft} --join {others:raft} --web {first:{host}:{port:web}}")
    ['raft', 'web']
    """
    names: list[str] = []
    for placeholder in _find_placeholders(command):
        argument = "" if placeholder.group else placeholder.argument or ""
        if placeholder.name not in CONDITIONS and PORT_NAME.fullmatch(argument):
            names.append(argument)
        else:
            names += list_port_names(argument)
    return [name for name in dict.fromkeys(names) if name != CLIENT_PORT]


def names_address(command: str) -> bool:
    """Whether a command has a placeholder for the host or the port of a node."""
    return any(match[1] in ("host", "port", *LISTS) for match in OPENING.finditer(command))


def names_own_port(command: str) -> bool:
    """Whether a command has `{port}` for its own node, and not only in a list of nodes."""
    return any(
        names_own_port(argument or "") if name in CONDITIONS else name == "port" and argument in (None, CLIENT_PORT)
        for name, argument, *_ in _find_placeholders(command)
    )


def has_first_node_variant(command: str) -> bool:
    """Whether the first node runs another command than the others."""
    return any(match[1].endswith("-first") for match in OPENING.finditer(command))


def fill_roles(command: str, roles: Mapping[str, Node], nodes: Sequence[Node]) -> str:
    """Replace `{leader}` and `{follower}` by the names of these nodes. After a colon, they take what `{first}` does."""
    for name, argument, start, stop, _ in reversed(list(_find_placeholders(command, ROLE_OPENING))):
        text = argument or "{node}"
        node = roles[name]
        if PORT_NAME.fullmatch(text):
            text = shlex.quote(format_address(node.host, node.ports[text]))
        command = command[:start] + fill_placeholders(text, node, nodes) + command[stop:]
    return command


def list_roles(command: str) -> set[str]:
    """Return which of "leader" and "follower" a command has placeholders for."""
    return {placeholder.name for placeholder in _find_placeholders(command, ROLE_OPENING)}


def without_roles(command: str) -> str:
    """Replace the roles in a command by `{first}`, so that it can be searched for typos and ports."""
    return ROLE_OPENING.sub(r"{first\2", command)


def _find_placeholders(command: str, opening: re.Pattern[str] = OPENING) -> Iterator[_Placeholder]:
    """Yield the outermost placeholders. Lookalikes such as jq's `{host: .name}` are skipped."""
    position = 0
    while match := opening.search(command, position):
        name, ending = match.groups()
        group = command[match.start() + 1 : match.start(1)].removesuffix(".")
        position = match.end()
        if ending == "}":
            if name not in CONDITIONS:
                yield _Placeholder(name, None, match.start(), position, group)
            continue
        closing = _find_closing_brace(command, position)
        if closing is not None and _takes_argument(name, command[position:closing]):
            yield _Placeholder(name, command[position:closing], match.start(), closing + 1, group)
            position = closing + 1


def _find_closing_brace(command: str, start: int) -> int | None:
    """Return the index of the brace that closes the one before `start`; None if there is none."""
    depth = 1
    for index in range(start, len(command)):
        depth += {"{": 1, "}": -1}.get(command[index], 0)
        if depth > DEPTH_MAX:
            raise PlanError(f"Placeholders are nested too deeply: more than {DEPTH_MAX} levels.")
        if depth == 0:
            return index
    return None


def _takes_argument(name: str, argument: str) -> bool:
    if name in CONDITIONS:
        return True
    if PORT_NAME.fullmatch(argument):
        return name == "port" or name not in VALUES
    return name not in VALUES and any(_find_placeholders(argument))


# ── typos ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def reject_typos(flag: str, command: str) -> None:
    """Raise PlanError if the command of this option has a mistyped placeholder."""
    for word in WORD_IN_BRACES.findall(command):
        for name in NAMES:
            if word in _swap_neighbours(name):
                raise PlanError(f"{flag}: {{{word}}} is not a placeholder. Did you mean {{{name}}}?")
    for word in _find_unquoted(command):
        advice = "" if word in NAMES else _suggest_placeholder(word)
        if advice:
            raise PlanError(
                f"{flag}: {{{word}}} is not a placeholder. {advice} To pass it literally, quote it: '{{{word}}}'."
            )
    _reject_wrong_arguments(flag, QUOTED.sub(_mask_quoted_text, command))


def reject_role_typos(field: str, command: str) -> None:
    """Like `reject_typos`, for the command of a fault."""
    for word in _find_unquoted(without_roles(command)):
        for role, names in ROLE_SYNONYMS.items():
            if difflib.get_close_matches(word.lower(), names.split(), cutoff=SIMILARITY_MIN):
                raise PlanError(f"{field}: {{{word}}} is not a placeholder. Did you mean {{{role}}}?")
    reject_typos(field, without_roles(command))


def reject_unknown_ports(flag: str, command: str, known: Collection[str]) -> None:
    """Raise PlanError if the command of this option names a port at which no server was told to listen."""
    for name in list_port_names(command):
        if name not in known:
            raise PlanError(
                f"{flag}: there is no port {name!r}.{suggest_name(name, known)}"
                f" A port exists once --server has {{port:{name}}}. If its number is fixed, write the number."
            )


def check_group_lists(command: str, node: Node) -> None:
    """Raise PlanError if a command names a group that does not exist, or names a group in anything but a list."""
    filled = fill_placeholders(command, node, node.members.nodes)
    for name in node.members.groups:
        if match := re.search(rf"(?<![$%{{])\{{{re.escape(name)}(\.\w+|(?=[:}}]))", filled):
            raise PlanError(
                f"{match[0]}…}} is not a placeholder. A group is a list of nodes, as in {{{name}.addresses}},"
                f" {{{name}.addresses:{{host}}:2379}} or {{{name}.first:{{host}}}}."
            )


def reject_in_client(command: str) -> None:
    """Raise PlanError if a client's command has a placeholder, which nothing would fill in."""
    for word in _find_unquoted(command):
        if word in NAMES:
            raise PlanError(
                f"--client: {{{word}}} is not filled in here."
                " A client gets the addresses in its `open` request (docs/reference/client-protocol.md)."
            )


def _reject_wrong_arguments(flag: str, unquoted: str) -> None:
    """Raise PlanError for a word and a colon after a brace, if that resembles a placeholder but is not one."""
    for match in WORD_BEFORE_COLON.finditer(unquoted):
        word = match[1]
        rest = unquoted[match.start() :]
        placeholder = next(_find_placeholders(rest), None)
        if placeholder is not None and placeholder.start == 0:
            continue
        start = f"{flag}: {{{word}:…}}"
        if word in (*NAMES, *CONDITIONS) and _find_closing_brace(rest, 1) is None:
            raise PlanError(f"{start} is not closed.")
        if word == "port":
            raise PlanError(f"{start} takes a name, as in {{port:raft}}. splitbrain chooses the number.")
        if word in LISTS:
            raise PlanError(
                f"{start} takes the name of a port, as in {{{word}:raft}}, or a text with placeholders, as in"
                f" {{{word}:http://{{host}}:{{port}}}}. Text for the first node alone is {{if-first:TEXT}}."
            )
        if word in VALUES:
            raise PlanError(f"{start} takes nothing after a colon. For other nodes, write {{addresses:{{{word}}}}}.")
        close = difflib.get_close_matches(word.lower(), ["port", *LISTS, *CONDITIONS], n=1, cutoff=SIMILARITY_MIN)
        if close:
            raise PlanError(f"{start} is not a placeholder. Did you mean {{{close[0]}:…}}?")


def _mask_quoted_text(quoted: re.Match[str]) -> str:
    """Mask quoted text. If it contains a placeholder, keep one, because an enclosing list needs it."""
    return "{host} " if any(_find_placeholders(quoted[0])) else " "


def _find_unquoted(command: str) -> list[str]:
    """Find the words in braces that are outside the shell's quotes."""
    return WORD_IN_BRACES.findall(QUOTED.sub(" ", command))


def _swap_neighbours(name: str) -> set[str]:
    """Return the misspellings of a name in which two neighbouring letters are swapped."""
    swapped = {name[:at] + name[at + 1] + name[at] + name[at + 2 :] for at in range(len(name) - 1)}
    return swapped - {name}


def _suggest_placeholder(word: str) -> str:
    """Suggest a replacement for a word such as "PORT", "port2" or "data_dir"; "" if it resembles no placeholder."""
    word = word.lower().replace("-", "_")
    for intended, synonyms in SYNONYMS.items():
        if word in synonyms.split():
            return f"Did you mean {intended}?"
    if match := ANOTHER_PORT.fullmatch(word):
        name = match[2] or match[3] or "raft"
        return f"For another port, choose a name: {{port:{name}}} is this node's, and {{addresses:{name}}} lists all."
    prefixes = [name for name in NAMES if word.startswith(name)]
    close = prefixes or difflib.get_close_matches(word, NAMES, n=1, cutoff=SIMILARITY_MIN)
    return f"Did you mean {{{close[0]}}}?" if close else ""
