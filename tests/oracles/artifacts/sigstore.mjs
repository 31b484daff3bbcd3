// A private Sigstore on this machine: `node sigstore.mjs DIRECTORY`. It writes its documents to the directory, and prints its address.
//
// Its parts are those that the Sigstore project tests its own clients with. `/token/OWNER/REPO/FILE@REF` is the server that confirms the
// identity of a workflow on GitHub; with `?repository=OWNER/REPO`, another repository calls this workflow.
import { createHash, generateKeyPairSync } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'

const require = createRequire(import.meta.url)
const mock = require('@sigstore/mock')
const pkijs = require('pkijs')

const ISSUER = 'https://token.actions.githubusercontent.com'
const [directory] = process.argv.slice(2)
const key = () => generateKeyPairSync('ec', { namedCurve: 'P-256' })
const start = new Date(Date.now() - 60_000).toISOString()

const ctlog = await mock.initializeCTLog(key())
const ca = await mock.initializeCA(generateKeyPairSync('ec', { namedCurve: 'P-384' }), ctlog)
const tlog = await mock.initializeTLog('http://127.0.0.1', key())
const tsa = await mock.initializeTSA(key())

// The mock can only return nonces that fit in a number, and a timestamp has whole seconds.
tsa.getCurrentTime = () => new Date(Math.floor(Date.now() / 1000) * 1000)
const tstInfo = tsa.tstInfo.bind(tsa)
tsa.tstInfo = (request) => Object.assign(tstInfo({ ...request, nonce: 1 }), { nonce: request.nonce })

async function timestamp(body) {
  const request = pkijs.TimeStampReq.fromBER(new Uint8Array(body).buffer)
  const { hashAlgorithm, hashedMessage } = request.messageImprint
  return tsa.timestamp({
    artifactHash: Buffer.from(hashedMessage.valueBlock.valueHexView),
    hashAlgorithmOID: hashAlgorithm.algorithmId,
    nonce: request.nonce,
    policyOID: '1.3.6.1.4.1.57264.2',
    certReq: request.certReq ?? false,
  })
}

// The log does not store an envelope, but its hashes. See https://github.com/sigstore/rekor/tree/main/pkg/types/dsse
function logged(proposed) {
  const { envelope, verifiers } = proposed.spec.proposedContent
  const { payload, signatures } = JSON.parse(envelope)
  const sha256 = (data) => ({ algorithm: 'sha256', value: createHash('sha256').update(data).digest('hex') })
  return {
    apiVersion: '0.0.1',
    kind: 'dsse',
    spec: {
      envelopeHash: sha256(envelope),
      payloadHash: sha256(Buffer.from(payload, 'base64')),
      signatures: signatures.map(({ sig }) => ({ signature: sig, verifier: verifiers[0] })),
    },
  }
}

function token(url) {
  const workflow = decodeURIComponent(url.pathname.slice('/token/'.length))
  const [owner, name, file] = workflow.split('/')
  const claims = {
    iss: ISSUER,
    sub: `repo:${owner}/${name}`,
    aud: url.searchParams.get('audience'),
    exp: Math.floor(Date.now() / 1000) + 300,
    repository: url.searchParams.get('repository') ?? `${owner}/${name}`,
    address: `https://github.com/${owner}/${name}/.github/workflows/${workflow.slice(owner.length + name.length + 2)}`,
  }
  if (!file) throw new Error(`no workflow in ${url}`)
  const encode = (part) => Buffer.from(JSON.stringify(part)).toString('base64url')
  return JSON.stringify({ value: `${encode({ alg: 'none' })}.${encode(claims)}.c2ln` })
}

const fulcio = mock.fulcioHandler(ca, { subjectClaim: 'address' })
const server = createServer(async (request, response) => {
  const parts = []
  for await (const part of request) parts.push(part)
  const body = Buffer.concat(parts)
  const url = new URL(request.url, 'http://localhost')
  try {
    if (url.pathname.startsWith('/token/')) {
      response.writeHead(200, { 'Content-Type': 'application/json' }).end(token(url))
    } else if (url.pathname === fulcio.path) {
      const answer = await fulcio.fn(body.toString())
      response.writeHead(answer.statusCode, { 'Content-Type': 'application/json' }).end(answer.response)
    } else if (url.pathname === '/api/v1/log/entries') {
      const entry = await tlog.log(logged(JSON.parse(body.toString())))
      response.writeHead(201, { 'Content-Type': 'application/json' }).end(JSON.stringify(entry))
    } else {
      response.writeHead(201, { 'Content-Type': 'application/timestamp-reply' }).end(await timestamp(body))
    }
  } catch (error) {
    response.writeHead(400).end(String(error.stack))
  }
})
await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
const address = `http://127.0.0.1:${server.address().port}`

const base64 = (bytes) => Buffer.from(bytes).toString('base64')
const log = (publicKey, baseUrl) => ({
  baseUrl,
  hashAlgorithm: 'SHA2_256',
  publicKey: { rawBytes: base64(publicKey), keyDetails: 'PKIX_ECDSA_P256_SHA_256', validFor: { start } },
  logId: { keyId: createHash('sha256').update(publicKey).digest('base64') },
})
const authority = (uri, certificates) => ({
  subject: { organization: 'sigstore.mock', commonName: 'sigstore' },
  uri,
  certChain: { certificates: certificates.map((certificate) => ({ rawBytes: base64(certificate) })) },
  validFor: { start },
})
const service = (url) => [{ url, majorApiVersion: 1, validFor: { start }, operator: 'sigstore.mock' }]
writeFileSync(`${directory}/trusted_root.json`, JSON.stringify({
  mediaType: 'application/vnd.dev.sigstore.trustedroot+json;version=0.1',
  tlogs: [log(tlog.publicKey, address)],
  certificateAuthorities: [authority(address, [ca.rootCertificate])],
  ctlogs: [log(ctlog.publicKey, address)],
  timestampAuthorities: [authority(address, [tsa.intCertificate, tsa.rootCertificate])],
}))
writeFileSync(`${directory}/signing_config.json`, JSON.stringify({
  mediaType: 'application/vnd.dev.sigstore.signingconfig.v0.2+json',
  caUrls: service(address),
  oidcUrls: [],
  rekorTlogUrls: service(address),
  tsaUrls: service(`${address}/api/v1/timestamp`),
  rekorTlogConfig: { selector: 'ANY' },
  tsaConfig: { selector: 'ANY' },
}))
console.log(address)
