// node leaf.mjs FILE: a leaf of scatter/gather. It counts the word of a request such as {"word":"the"} in its own file.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

const words = readFileSync(process.argv[2], 'utf8').split(/\s+/);

createServer(async (request, response) => {
  const query = await json(request).catch(() => null);
  if (typeof query?.word !== 'string') return response.writeHead(400).end('send JSON such as {"word":"the"}');
  const count = words.filter((word) => word === query.word).length;
  response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify({ count }));
}).listen(process.env.PORT ?? 8081, process.env.HOST ?? '127.0.0.1');
