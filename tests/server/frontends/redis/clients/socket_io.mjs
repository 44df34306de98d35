// Two socket.io servers that share their rooms through the Redis adapter.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import Redis from 'ioredis';
import { createClient } from 'redis';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';

const show = (name, ...answers) => console.log(`${name}:`, JSON.stringify(answers));
const url = process.env.REDIS_URL;

async function start(name, publisher, subscriber) {
  const http = createServer();
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber, { requestsTimeout: 100_000 }) });
  server.on('connection', (socket) => socket.join(name));
  server.on('who', (answer) => answer(name));
  await once(http.listen(0, '127.0.0.1'), 'listening');
  const client = io(`http://127.0.0.1:${http.address().port}`, { transports: ['websocket'] });
  await new Promise((connected) => client.on('connect', connected));
  await subscriber.ping(); // its subscriptions are confirmed before this reply
  return { server, client };
}

const a = await start('a', new Redis(url), new Redis(url));
const b = await start('b', await createClient({ url }).connect(), await createClient({ url }).connect());
const next = (client, event) => new Promise((got) => client.once(event, got));

let received = next(b.client, 'news');
a.server.emit('news', { text: 'Grüße', bytes: Buffer.from([0, 255, 13, 10]) });
show('broadcast', await received);
received = next(a.client, 'news');
b.server.to('nobody').emit('news', 'lost');
b.server.to('a').emit('news', 'for room a');
show('room', await received);
show('sockets', (await a.server.fetchSockets()).length, (await b.server.in('a').fetchSockets()).length);
show('between servers', await a.server.serverSideEmitWithAck('who'), await b.server.of('/').adapter.serverCount());
process.exit();
