// Makes keys and signs tokens: node tokens.mjs < CASES.json
// A case is {alg, curve or bits, header, claims}; its result is {key, token}, with the key as a JWK.
import { constants, generateKeyPairSync, sign } from "node:crypto";
import { readFileSync } from "node:fs";

const encode = (part) => Buffer.from(JSON.stringify(part)).toString("base64url");
const pairs = new Map();

function pair(curve, bits = 2048) {
  if (!pairs.has(curve ?? bits)) {
    const made = !curve ? generateKeyPairSync("rsa", { modulusLength: bits })
      : curve.startsWith("P-") ? generateKeyPairSync("ec", { namedCurve: curve })
      : generateKeyPairSync(curve.toLowerCase());
    pairs.set(curve ?? bits, made);
  }
  return pairs.get(curve ?? bits);
}

const results = JSON.parse(readFileSync(0)).map(({ alg, curve, bits, header, claims }) => {
  const { publicKey, privateKey } = pair(curve, bits);
  const signed = `${encode({ alg, ...header })}.${encode(claims)}`;
  const pss = { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_DIGEST };
  const key = { key: privateKey, dsaEncoding: "ieee-p1363", ...(alg.startsWith("PS") ? pss : {}) };
  const signature = sign(alg === "EdDSA" ? null : `sha${alg.slice(2)}`, Buffer.from(signed), key);
  return { key: publicKey.export({ format: "jwk" }), token: `${signed}.${signature.toString("base64url")}` };
});
console.log(JSON.stringify(results));
