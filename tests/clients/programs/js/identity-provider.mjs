// An OpenID provider on 127.0.0.1 that gives tokens to the client "alice":
// node identity-provider.mjs PORT KEY.pem CERTIFICATE.pem
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { generateKeyPairSync } from "node:crypto";
import Provider from "oidc-provider";

const [port, key, cert] = process.argv.slice(2);
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const api = {
  scope: "produce",
  audience: "millrace",
  accessTokenFormat: "jwt",
  jwt: { sign: { alg: "RS256" } },
};

const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [{
    client_id: "alice",
    client_secret: "wonderland",
    grant_types: ["client_credentials"],
    redirect_uris: [],
    response_types: [],
  }],
  features: {
    clientCredentials: { enabled: true },
    devInteractions: { enabled: false },
    resourceIndicators: {
      enabled: true,
      defaultResource: () => "urn:millrace",
      getResourceServerInfo: () => api,
      useGrantedResource: () => true,
    },
  },
  jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), use: "sig" }] },
  scopes: ["produce"],
});

createServer({ key: readFileSync(key), cert: readFileSync(cert) }, provider.callback())
  .listen(Number(port), "127.0.0.1", () => console.log("ready"));
