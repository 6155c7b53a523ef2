// node producer.mjs FILE…: uploads files, enqueues a job for each in the queue "files", and waits for the results.
import { createHash, randomUUID } from 'node:crypto';
import { openAsBlob } from 'node:fs';
import { basename } from 'node:path';
import { call } from './quorate.mjs';

const servers = process.env.QUORATE_SERVERS ?? 'http://127.0.0.1:7072';

/** Returns the reference to a copy of a file in the blob store. @param {string} path */
async function upload(path) {
  const file = await openAsBlob(path);
  const hash = createHash('sha256');
  for await (const chunk of file.stream()) hash.update(chunk);
  const content = { sha256: hash.digest('hex'), size: file.size };
  const { uri, stored } = await call(servers, 'POST', 'blob-store/uploads', { name: basename(path), ...content });
  if (!stored) await call(servers, 'PUT', `blobs/${encodeURIComponent(uri)}?sha256=${content.sha256}`, file);
  return { uri, ...content };
}

const jobs = [];
for (const path of process.argv.slice(2)) {
  const job = { payload: { name: basename(path) }, inputs: [await upload(path)] };
  // With a key, a repeated request adds no second job.
  const enqueued = await call(servers, 'POST', 'queues/files/jobs', job, { 'idempotency-key': randomUUID() });
  jobs.push({ path, id: enqueued.jobs[0].id });
}

for (const { path, id } of jobs) {
  let job;
  do job = await call(servers, 'GET', `jobs/${id}?wait_ms=30000`);
  while (!['completed', 'dead', 'cancelled'].includes(job.state));
  console.log(path, id, job.state, JSON.stringify(job.result ?? null));
  if (job.state !== 'completed') process.exitCode = 1;
}
