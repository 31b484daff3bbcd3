// An identity provider on this machine: `node provider.mjs PORT`. It knows everybody, and all passwords are right.
import Provider from 'oidc-provider'

const [port] = process.argv.slice(2)

const account = (_, id) => ({
  accountId: id,
  claims: () => ({ sub: id, email: `${id}@example.com`, email_verified: true, groups: ['desk'] }),
})
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{
    client_id: 'runi',
    application_type: 'native',
    token_endpoint_auth_method: 'none',
    grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
    redirect_uris: ['http://127.0.0.1/'],
  }],
  claims: { openid: ['sub'], email: ['email', 'email_verified'], groups: ['groups'] },
  // Otherwise programs have to ask a second time for these claims.
  conformIdTokenClaims: false,
  features: { deviceFlow: { enabled: true } },
  findAccount: account,
})
provider.listen(port, '127.0.0.1')
