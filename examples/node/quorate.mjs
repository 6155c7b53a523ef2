// Sends requests to Quorate. QUORATE_SERVERS_TOKEN_FILE names a token, and NODE_EXTRA_CA_CERTS a certificate authority.
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';

/** An error with the outcome "rejected". The same request would fail again. */
export class Rejected extends Error {
  /** @param {{code: string, detail: string}} problem */
  constructor(problem) {
    super(problem.detail);
    this.code = problem.code;
  }
}

/**
 * Returns the JSON of the response. Tries the servers in turn for a minute, so the request must be safe to repeat.
 * @param {string} servers URLs, separated by commas
 * @param {string} method
 * @param {string} path what follows /v1/
 * @param {Blob | object} [body]
 * @param {Record<string, string>} [headers]
 */
export async function call(servers, method, path, body, headers = {}) {
  const tokenFile = process.env.QUORATE_SERVERS_TOKEN_FILE;
  const token = tokenFile && { authorization: `Bearer ${(await readFile(tokenFile, 'utf8')).split(/\s/)[0]}` };
  const content = body instanceof Blob ? body : body && new Blob([JSON.stringify(body)], { type: 'application/json' });
  const urls = servers.split(',');
  const deadline = performance.now() + 60_000;
  for (let attempt = 0; ; attempt++) {
    try {
      const response = await fetch(`${urls[attempt % urls.length]}/v1/${path}`, { method, body: content, headers: { ...token, ...headers } });
      const document = JSON.parse((await response.text()) || '{}');
      if (response.ok) return document;
      throw document.outcome === 'rejected' ? new Rejected(document) : new Error(document.detail);
    } catch (error) {
      if (error instanceof Rejected || performance.now() > deadline) throw error;
      console.error(`${method} ${path}: ${error.cause ?? error}; retrying`);
      await sleep(500);
    }
  }
}
