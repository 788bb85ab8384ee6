// Encrypts through the local agent, which fails over between zones, and prints the ciphertext in base64.
//
// usage: TWINKEEP_TOKEN_FILE=FILE node encrypt.mjs KEY TEXT

import { readFile } from "node:fs/promises";

const agent = process.env.AGENT_URL ?? "http://127.0.0.1:7110";

async function call(method, request) {
  const token = (await readFile(process.env.TWINKEEP_TOKEN_FILE, "utf8")).trim();
  const response = await fetch(`${agent}/v1/${method}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", Authorization: `Bearer ${token}` },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(15_000),
  });
  const body = await response.json();
  if (!response.ok) throw new Error(`${response.status}: ${body.message} [${body.reason}]`);
  return body;
}

const [keyId, text] = process.argv.slice(2);
// Bytes are base64 in JSON.
const { ciphertext } = await call("Encrypt", { keyId, plaintext: Buffer.from(text).toString("base64") });
console.log(ciphertext);
