"""The MongoDB client. Each key is a document: {_id: key, text: its value as JSON, writes: how many it has had}."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Protocol

import pymongo
from pymongo import MongoClient, errors
from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.read_concern import ReadConcern
from pymongo.server_description import ServerDescription
from pymongo.write_concern import WriteConcern

from splitbrain.harness import products as sb
from splitbrain.harness.products.key_value import reads_own_node

DATABASE = "splitbrain"
COLLECTION = "documents"
NO_DOCUMENT = ""
"""The version of a key that has no document. Otherwise, the text serves as the version: after a rollback, a number
could stand for two different texts."""
NOT_WRITABLE_PRIMARY = 10107
"""The node rejected a write before it began. The driver raises the same class for a write that was interrupted."""
NO_SESSIONS = "Sessions are not supported"
"""The driver's error, before it sends anything, on a connection that it opened while the member was starting."""
WRITE_CONCERNS = {"majority": WriteConcern(w="majority"), "1": WriteConcern(w=1)}


class Pools(Protocol):
    """The driver's pools for one account."""

    def get(self, node: sb.Node) -> MongoClient[Any]:
        """Return the pool for a node."""

    def discard(self, pool: MongoClient[Any]) -> None:
        """Close a pool, so that `get` opens a new one."""

    def close(self) -> None:
        """Close all pools."""


class MongodbSession:
    """A client's causal session: its latest writes and reads, on the cluster's logical clock.

    A driver session belongs to one pool, and so to one node. These two times carry it over to another.
    """

    def __init__(self) -> None:
        self._operation_time: Any = None
        self._cluster_time: Mapping[str, Any] | None = None

    @contextmanager
    def resume(self, pool: MongoClient[Any], *, is_causal: bool) -> Iterator[ClientSession]:
        """Continue in `pool`. If the session `is_causal`, the node first catches up with what it has seen."""
        with pool.start_session(causal_consistency=is_causal) as session:
            self._advance(session)
            yield session
            self._advance(session)  # the client may have given up on this call, and have seen later times meanwhile
            self._operation_time = session.operation_time
            self._cluster_time = session.cluster_time

    def _advance(self, session: ClientSession) -> None:
        if self._operation_time is not None:
            session.advance_operation_time(self._operation_time)
        if self._cluster_time is not None:
            session.advance_cluster_time(self._cluster_time)


class MongodbStore:
    """Implements `harness.products.key_value.Store`.

    Args:
        shared: The pools of all clients. They connect to the `servers`, and know which of them accepts writes.
        own: Pools for this store alone, which then carry its operations; None if the shared ones do.
        home: The client's own node. Its `members` have the addresses that operations go to.
        options: The system's options, and the client's `MongodbSession` as "session".
        timeout_s: How long a call may take.

    Attributes:
        served_by: The node that executed the last operation.
        database, collection: Where the documents are.
    """

    database = DATABASE
    collection = COLLECTION

    def __init__(
        self,
        shared: Pools,
        own: Pools | None,
        servers: sb.Members,
        home: sb.Node,
        options: Mapping[str, Any],
        timeout_s: float,
    ) -> None:
        self.served_by = home.name
        self._shared = shared
        self._pools = own or shared
        self._servers = servers
        self._home = home.name
        self._members = home.members
        self._timeout_s = timeout_s
        self._pauses = sb.Pauses(options, timeout_s)
        self._session: MongodbSession = options["session"]
        self._write_concern = WRITE_CONCERNS[options["write_concern"]]
        self._read_concern: str = options["read_concern"]
        self._is_causal = options["causal_sessions"] == "on"
        self._reads_at_home = reads_own_node(options)

    def get(self, key: str) -> tuple[str | None, str]:
        if not self._reads_at_home:
            return self.get_latest(key)
        if self._read_concern == "linearizable":  # only a primary offers it
            return self._read(self._home, key, "majority")
        return self._read(self._home, key, self._read_concern)

    def get_latest(self, key: str) -> tuple[str | None, str]:
        return self._read(self._find_primary(), key, self._read_concern)

    def put(self, key: str, text: str, version: str | None = None) -> bool | None:
        with self._visit(self._find_primary(), is_causal=self._is_causal) as session:
            documents = self._get_collection(session).with_options(write_concern=self._write_concern)
            try:
                if version is None:
                    documents.update_one({"_id": key}, _build_update(text), upsert=True, session=session)
                    return True
                if version == NO_DOCUMENT:
                    documents.insert_one({"_id": key, "text": text, "writes": 1}, session=session)
                    return True
                result = documents.update_one({"_id": key, "text": version}, _build_update(text), session=session)
            except errors.DuplicateKeyError:
                if version is None:
                    raise
                return None  # another client inserted it first
            except errors.PyMongoError as error:
                if _is_rejection(error):
                    raise sb.Refused(_describe(error)) from error
                raise
        if result.matched_count == 0:
            return None
        return True

    def delete(self, key: str) -> bool:
        with self._visit(self._find_primary(), is_causal=self._is_causal) as session:
            documents = self._get_collection(session).with_options(write_concern=self._write_concern)
            try:
                return documents.delete_one({"_id": key}, session=session).deleted_count > 0
            except errors.PyMongoError as error:
                if _is_rejection(error):
                    raise sb.Refused(_describe(error)) from error
                raise

    def transact(self, micro_ops: Sequence[Any]) -> list[Any]:
        """Run the micro-operations as one transaction on the primary, and return them with their read results."""
        level = "snapshot" if self._read_concern == "linearizable" else self._read_concern
        with self._visit(self._find_primary(), is_causal=self._is_causal) as session:
            session.start_transaction(read_concern=ReadConcern(level), write_concern=self._write_concern)
            results = []
            try:
                for f, key, argument in micro_ops:
                    value = _run_micro_op(self._get_collection(session), session, f, str(key), argument)
                    results.append([f, key, value])
                    self._pauses.wait()
            except errors.PyMongoError as error:  # without a commit, nothing happened
                raise sb.Refused(_describe(error)) from error
            # The driver may send a commit twice, so no error says that the first one did not happen.
            session.commit_transaction()
        return results

    def close(self) -> None:
        """Close its own pools. The shared ones stay open."""
        if self._pools is not self._shared:
            self._pools.close()

    def _read(self, node: str, key: str, level: str) -> tuple[str | None, str]:
        # The server rejects a linearizable read in a causal session. It sees all earlier writes anyway.
        with self._visit(node, is_causal=self._is_causal and level != "linearizable") as session:
            documents = self._get_collection(session).with_options(read_concern=ReadConcern(level))
            document = documents.find_one({"_id": key}, session=session)
        if document is None:
            return None, NO_DOCUMENT
        return get_text(document), get_text(document)

    @contextmanager
    def _visit(self, node: str, *, is_causal: bool) -> Iterator[ClientSession]:
        """Continue the client's session on a node, for one call."""
        self.served_by = node
        pool = self._pools.get(self._members[node])
        try:
            with pymongo.timeout(self._timeout_s), self._session.resume(pool, is_causal=is_causal) as session:
                yield session
        except (errors.ConfigurationError, sb.Refused) as error:
            # The driver would use such a connection forever, although the member has long been serving.
            if NO_SESSIONS in str(error) and any(server.is_readable for server in _list_servers(pool)):
                self._pools.discard(pool)
            raise

    def _find_primary(self) -> str:
        """Return a node that last reported itself writable.

        The client's own node comes first, so some clients stay with an isolated primary.

        Raises:
            Refused: There is none.
        """
        for node in [self._servers[self._home], *self._servers.nodes]:
            if any(server.is_writable for server in _list_servers(self._shared.get(node))):
                return node.name
        raise sb.Refused("no node accepts writes")

    def _get_collection(self, session: ClientSession) -> Collection[Any]:
        return session.client[self.database][self.collection]


def read_texts(documents: Collection[Any], keys: Sequence[str]) -> dict[str, str]:
    """Return the stored text of each of these keys that exists."""
    return {document["_id"]: get_text(document) for document in documents.find({"_id": {"$in": keys}})}


def get_text(document: Mapping[str, Any]) -> str:
    """Return the text of a document. If a corrupt one has none, return a description that is not JSON."""
    text = document.get("text")
    return text if isinstance(text, str) else repr(document)


def _list_servers(pool: MongoClient[Any]) -> list[ServerDescription]:
    """List what a pool has last heard from its node."""
    return list(pool.topology_description.server_descriptions().values())


def _build_update(text: str) -> dict[str, Any]:
    """Build an update. It counts the writes, because an update that changes nothing is not replicated."""
    return {"$set": {"text": text}, "$inc": {"writes": 1}}


def _run_micro_op(documents: Collection[Any], session: ClientSession, f: str, key: str, argument: Any) -> Any:
    """Run one micro-operation of a transaction ("r", "w" or an append), and return the value to record for it."""
    value = argument
    if f != "w":
        document = documents.find_one({"_id": key}, session=session)
        text = None if document is None else get_text(document)
        current = sb.parse_value(key, text, object if f == "r" else list)
        if f == "r":
            return current
        value = [*(current or []), argument]
    documents.update_one({"_id": key}, _build_update(json.dumps(value)), upsert=True, session=session)
    return argument


def _is_rejection(error: errors.PyMongoError) -> bool:
    """Whether the error of a single write says that it did not happen."""
    if isinstance(error, errors.ServerSelectionTimeoutError) or NO_SESSIONS in str(error):  # nothing was sent
        return True
    if isinstance(error, errors.NotPrimaryError) and isinstance(error.details, Mapping):
        return error.details.get("code") == NOT_WRITABLE_PRIMARY
    return False


def _describe(error: errors.PyMongoError) -> str:
    """Format an error without the copy of the server's whole response."""
    message, _, _ = str(error).partition(", full error:")
    return f"{type(error).__name__}: {message}"
