// Verifies Sigstore bundles with the verifier of Sigstore:
// `node verify.mjs PUBLIC_KEY_IN_BASE64 BUNDLE…`, or `node verify.mjs TRUSTED_ROOT.json BUNDLE…` for signatures of identities, which are printed.
import { createPublicKey } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

const require = createRequire(import.meta.url)
const { bundleFromJSON } = require('@sigstore/bundle')
const { TrustedRoot } = require('@sigstore/protobuf-specs')
const { toSignedEntity, toTrustMaterial, Verifier } = require('@sigstore/verify')

const [trusted, ...bundles] = process.argv.slice(2)
const nothing = { certificateAuthorities: [], timestampAuthorities: [], tlogs: [], ctlogs: [] }
function verifierOf(key) {
  const publicKey = createPublicKey({ key: Buffer.from(key, 'base64'), format: 'der', type: 'spki' })
  const material = toTrustMaterial(nothing, () => ({ publicKey, validFor: () => true }))
  return new Verifier(material, { tlogThreshold: 0, ctlogThreshold: 0, timestampThreshold: 0 })
}
const isRoot = trusted.endsWith('.json')
const verifier = isRoot
  ? new Verifier(toTrustMaterial(TrustedRoot.fromJSON(JSON.parse(readFileSync(trusted, 'utf8')))))
  : verifierOf(trusted)
for (const path of bundles) {
  const bundle = bundleFromJSON(JSON.parse(readFileSync(path, 'utf8')))
  const signer = verifier.verify(toSignedEntity(bundle))
  console.log(isRoot ? signer.identity.subjectAlternativeName : bundle.content.dsseEnvelope.payload.toString())
}
