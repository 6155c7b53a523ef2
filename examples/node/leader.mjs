// node leader.mjs NAME: campaigns in the election "planner", and works only while it leads.
import { uptime } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { call, Rejected } from './quorate.mjs';

const servers = process.env.QUORATE_SERVERS ?? 'http://127.0.0.1:7071';
const candidate = `elections/planner/candidates/${encodeURIComponent(process.argv[2] ?? `node-${process.pid}`)}`;
const nowMs = () => uptime() * 1000; // Unlike performance.now, this clock continues while the host is suspended.
let isStopping = false;
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => (isStopping = true));

/** One short step of your code. Send the fencing token with each write. @param {number} token */
async function work(token) {
  console.log(`leading with token ${token}`);
  await sleep(500);
}

let session;
while (!isStopping) {
  try {
    const sentMs = nowMs(); // The lease counts from before the request, which also renews the session.
    const state = await call(servers, 'PUT', candidate, { session, wait_ms: 1000 });
    session = state.session;
    if (state.self !== 'leader') continue;
    if (state.phase === 'leading' && nowMs() < sentMs + state.valid_for_ms) {
      await work(state.fencing_token);
    } else {
      // The work has stopped, so a successor need not wait.
      await call(servers, 'POST', `${candidate}/resign`, { session, fencing_token: state.fencing_token });
    }
  } catch (error) {
    // An earlier run of this program can hold the name until its session expires.
    if (error instanceof Rejected && !['session_expired', 'candidate_taken'].includes(error.code)) throw error;
    session = undefined;
    await sleep(1000);
  }
}
if (session) await call(servers, 'DELETE', `sessions/${session}`);
