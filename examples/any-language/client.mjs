// A client of the stores beside it, which keep JSON under /KEY over HTTP.
//
// splitbrain writes one operation per line to stdin, and reads one response per line from stdout: see
// docs/reference/client-protocol.md. To test your own system, change `ask`.
import { createInterface } from 'node:readline'

// Executes a read or a write at this address, and returns the response for splitbrain.
// Its type is 'ok' if the operation happened, 'fail' if it certainly did not, and 'info' if it may have.
async function ask(op, address) {
  const request = { method: 'GET', signal: AbortSignal.timeout(op.timeout_ms) }
  if (op.f === 'write') {
    request.method = 'PUT'
    request.body = JSON.stringify(op.value)
  }
  try {
    const reply = await fetch(`http://${address}/${op.key}`, request)
    return await interpret(op, reply)
  } catch (error) {
    // A refused connection is the only error that proves that nothing was sent.
    if (error.cause?.code === 'ECONNREFUSED') {
      return { type: 'fail', error: 'refused' }
    }
    // The request may have arrived. Do not send it again: that could write twice.
    return { type: 'info', error: `unclear: ${error}` }
  }
}

// Translates the store's reply into a response for splitbrain.
async function interpret(op, reply) {
  if (reply.status === 503) {
    return { type: 'fail', error: 'not-leader' } // the store rejected the request
  }
  let value
  if (reply.status === 200) {
    value = await reply.json()
  } else if (reply.status === 404 && op.f === 'read') {
    value = null // a key that was never written reads as null
  } else {
    return { type: 'info', error: `http: ${reply.status}` }
  }
  // A version is [generation, log index]. These stores have no generations.
  const revision = Number(reply.headers.get('etag'))
  return { type: 'ok', value, version: [0, revision] }
}

// Processes operations until stdin closes.
async function main() {
  let addresses
  let ownNode
  for await (const line of createInterface({ input: process.stdin })) {
    const op = JSON.parse(line)
    let answer
    if (op.f === 'open') {
      addresses = op.addresses
      ownNode = op.node
      answer = { type: 'ok', operations: ['read', 'write'] }
    } else if (op.f === 'read' || op.f === 'write') {
      const node = op.node ?? ownNode // some workloads choose the node
      answer = await ask(op, addresses[node])
      answer.node = node
    } else {
      answer = { type: 'fail', error: 'unsupported' }
    }
    answer.id = op.id
    console.log(JSON.stringify(answer))
  }
}

await main()
