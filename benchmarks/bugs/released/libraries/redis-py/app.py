"""Carts in Redis: one pool, and half a second for each request."""

import asyncio

import redis.asyncio
from aiohttp import web

TIMEOUT_S = 0.5

store = redis.asyncio.Redis(host="db", decode_responses=True)


async def add(request):
    """Append an item to a cart."""
    await asyncio.wait_for(store.rpush(request.match_info["key"], request.match_info["item"]), TIMEOUT_S)
    return web.json_response({})


async def read(request):
    """List the items of a cart."""
    items = await asyncio.wait_for(store.lrange(request.match_info["key"], 0, -1), TIMEOUT_S)
    return web.json_response({"items": items})


if __name__ == "__main__":
    app = web.Application()
    app.add_routes([web.post("/carts/{key}/{item}", add), web.get("/carts/{key}", read)])
    web.run_app(app, port=8080)
