// A worker that compresses the files of each job. `quorate work files --http http://localhost:8080/ --http-files` sends the jobs.
import { createReadStream, createWriteStream } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { createServer } from 'node:http';
import { pipeline } from 'node:stream/promises';
import { createGzip } from 'node:zlib';

/** @param {import('node:http').IncomingMessage} request @param {AbortSignal} signal */
async function compress(request, signal) {
  if (!request.headers['work-input-dir']) throw new Error('the request has no files; start the worker with --http-files');
  const [input, output] = ['work-input-dir', 'work-output-dir'].map((name) => decodeURIComponent(request.headers[name]));
  const names = await readdir(input);
  for (const name of names) {
    await pipeline(createReadStream(`${input}/${name}`), createGzip(), createWriteStream(`${output}/${name}.gz`), { signal });
  }
  return { files: names.length };
}

createServer((request, response) => {
  const stop = new AbortController();
  response.on('close', () => stop.abort()); // A closed connection means that the job must stop.
  request.resume(); // Node notices that only if the body is read. It is the payload of the job.
  compress(request, stop.signal).then(
    (result) => response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(result)),
    (error) => response.writeHead(500).end(String(error)), // The job gets another attempt.
  );
}).listen(process.env.PORT ?? 8080, process.env.HOST ?? '127.0.0.1');
process.on('SIGTERM', () => process.exit());
