"""Carts in PostgreSQL: one pool of the default size, four, and half a second for each request."""

import asyncio

from aiohttp import web
from psycopg.types.json import Jsonb
from psycopg_pool import AsyncConnectionPool

TIMEOUT_S = 0.5
ADD = """
    INSERT INTO carts VALUES (%s, %s)
    ON CONFLICT (id) DO UPDATE SET items = carts.items || excluded.items RETURNING items
"""
READ = "SELECT items FROM carts WHERE id = %s"


async def open_pool(app):
    """Keep a pool while the application runs. `reconnect_timeout` bounds the backoff between attempts to connect."""
    address = "host=db user=postgres connect_timeout=2"
    async with AsyncConnectionPool(address, kwargs={"autocommit": True}, reconnect_timeout=5) as app["pool"]:
        yield


async def respond(pool, query, *parameters):
    """Respond with the cart that a query returns."""
    async with asyncio.timeout(TIMEOUT_S):
        connection = await pool.getconn()
        try:
            cursor = await connection.execute(query, parameters)
            row = await cursor.fetchone()
        finally:
            await asyncio.shield(pool.putconn(connection))  # the timeout must not interrupt this
    return web.json_response({"items": row[0] if row else []})


async def add(request):
    """Append an item to a cart."""
    item = int(request.match_info["item"])
    return await respond(request.app["pool"], ADD, request.match_info["key"], Jsonb([item]))


async def read(request):
    """List the items of a cart."""
    return await respond(request.app["pool"], READ, request.match_info["key"])


if __name__ == "__main__":
    app = web.Application()
    app.cleanup_ctx.append(open_pool)
    app.add_routes([web.post("/carts/{key}/{item}", add), web.get("/carts/{key}", read)])
    web.run_app(app, port=8080)
