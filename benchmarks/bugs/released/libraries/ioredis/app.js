// Carts in Redis, which expire a day after their last change. All requests share one connection.
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const CART_TTL_S = 24 * 60 * 60;
const PING_INTERVAL_MS = 1000;
const PING_TIMEOUT_MS = 5000;

const store = new Redis({ host: "db", connectTimeout: 2000 });
store.on("error", (error) => console.error(error.message));

// A cart is a set, because ioredis resends unanswered commands after it reconnects.
async function add(key, item) {
  const results = await store.multi().sadd(key, item).expire(key, CART_TTL_S).exec();
  for (const [error] of results) {
    if (error) throw error;
  }
  return {};
}

async function read(key) {
  const items = await store.smembers(key);
  return { items: items.map(Number) };
}

// POST /carts/KEY/ITEM and GET /carts/KEY
async function serve(request, response) {
  const [, , key, item] = request.url.split("/");
  try {
    const body = request.method === "POST" ? await add(key, item) : await read(key);
    response.end(JSON.stringify(body));
  } catch (error) {
    console.error(error.message);
    response.writeHead(500).end(error.message);
  }
}

// ioredis has no socket timeout, and would wait for a dead connection for many minutes.
async function replaceDeadConnections() {
  while (true) {
    await sleep(PING_INTERVAL_MS);
    const socket = store.stream;
    const settled = await Promise.race([Promise.allSettled([store.ping()]), sleep(PING_TIMEOUT_MS, false)]);
    if (!settled) socket.destroy();
  }
}

replaceDeadConnections();
http.createServer(serve).listen(8080, "0.0.0.0");
