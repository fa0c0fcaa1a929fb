// A small replicated store with a bug: a follower serves reads from its local copy, which may be stale.
//
//     node store.mjs NODE PORT PEERS DATA      FIXED=1 asks the leader instead
//
// PEERS lists all nodes, as "n1=host:port,n2=host:port". The first node is the leader.
// GET and PUT /KEY work at every node; the ETag is the revision of the value.
import { appendFileSync, existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'

const [node, port, peers, directory] = process.argv.slice(2)
const addresses = Object.fromEntries(peers.split(',').map((peer) => peer.split('=')))
const [leader, ...followers] = Object.keys(addresses)
const logPath = `${directory}/log`
const isFixed = Boolean(process.env.FIXED)

const entries = new Map() // key → { value, revision }
let latestRevision = 0 // of any key

// Stores an entry unless the key has a newer one: copies can overtake each other.
function apply(key, entry) {
  const knownRevision = entries.get(key)?.revision ?? 0
  if (entry.revision > knownRevision) {
    entries.set(key, entry)
    latestRevision = Math.max(latestRevision, entry.revision)
  }
}

// Applies the writes that earlier starts left in the log.
function recover() {
  if (!existsSync(logPath)) {
    return
  }
  const lines = readFileSync(logPath, 'utf8').split('\n')
  lines.pop() // what follows the last newline is empty, or a line truncated by a kill
  for (const line of lines) {
    const [key, entry] = JSON.parse(line)
    apply(key, entry)
  }
}

// Writes on the leader: to the disk first, and then to the followers, without waiting for them.
function write(key, value) {
  const entry = { value, revision: latestRevision + 1 }
  appendFileSync(logPath, JSON.stringify([key, entry]) + '\n', { flush: true })
  apply(key, entry)
  // The header `revision` marks a request as a copy.
  const copy = { method: 'PUT', body: value, headers: { revision: entry.revision } }
  for (const follower of followers) {
    // A follower that is down or partitioned misses the write.
    fetch(`http://${addresses[follower]}/${key}`, copy).catch(() => {})
  }
}

function readOwnCopy(key) {
  const entry = entries.get(key)
  if (entry === undefined) {
    return { status: 404, revision: 0, text: '' }
  }
  return { status: 200, revision: entry.revision, text: entry.value }
}

async function askLeader(key, request) {
  const reply = await fetch(`http://${addresses[leader]}/${key}`, request)
  return { status: reply.status, revision: reply.headers.get('etag'), text: await reply.text() }
}

// Handles a request, and returns the status, the revision and the text of the reply.
async function answer(request, body) {
  const key = request.url.slice(1)
  if (request.method === 'GET') {
    if (isFixed && node !== leader) {
      return askLeader(key, { method: 'GET' })
    }
    return readOwnCopy(key) // the bug: a follower may have missed writes
  }
  if (request.headers.revision) {
    apply(key, { value: body, revision: Number(request.headers.revision) })
    return readOwnCopy(key)
  }
  if (node !== leader) {
    return askLeader(key, { method: 'PUT', body })
  }
  write(key, body)
  return readOwnCopy(key)
}

async function serve(request, reply) {
  let body = ''
  for await (const chunk of request) {
    body += chunk
  }
  try {
    const { status, revision, text } = await answer(request, body)
    reply.writeHead(status, { etag: revision })
    reply.end(text)
  } catch (error) {
    if (error.cause?.code === 'ECONNREFUSED') {
      reply.writeHead(503) // the leader got nothing
      reply.end()
    } else {
      // The outcome is unknown. Close the connection, so that it is indeterminate for the client too.
      reply.destroy()
    }
  }
}

recover()
// Listen on the node's own address only, not on every interface of the machine.
const [host] = addresses[node].split(':')
createServer(serve).listen(Number(port), host)
